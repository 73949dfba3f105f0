//! The options for an agent: the attributes of cluster.conf under the names that this agent knows.
//!
//! A cluster.conf may be older than the agents, and Debian's agents ignore option names that they do not know. Such an
//! agent would ignore `option="off"` from a file of 2005, and do its default action: a reboot.

use cluster_conf::Device;
use cluster_conf::fence::{ADDRESS, PLUG};

use crate::metadata::{Metadata, Parameter};

/// The names of the option with the action, the newest first.
const ACTION: [&str; 3] = ["action", "option", "operation"];
/// The options that have several names, because agents have renamed them. The newest name is the first.
const ALIASES: [&[&str]; 8] = [
    &ACTION,
    &PLUG,
    &ADDRESS,
    &["username", "login"],
    &["password", "passwd"],
    &["password_script", "passwd_script"],
    &["ssh", "secure"],
    &["module_name", "modulename"],
];

/// Attributes that [`build`] adds itself.
const ADDED: [&str; 2] = ["nodename", "agent"];

/// Whether an attribute of this name is the device's action.
#[must_use]
pub fn is_action(name: &str) -> bool {
    ACTION.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// The action that cluster.conf sets for the device. An old name, such as `disable`, is replaced by the present one.
#[must_use]
pub fn action(device: &Device) -> Option<String> {
    // If the device has several action attributes, the last one counts, as it would for the agent.
    let (_, action) = device.attributes.iter().rfind(|(name, _)| is_action(name))?;
    let action = action.trim().to_ascii_lowercase();
    // Old agents for storage switches have other names for the actions.
    Some(match action.as_str() {
        "disable" => "off".into(),
        "enable" => "on".into(),
        _ => action,
    })
}

/// The action's old name, `disable` or `enable`, if the file uses these names. It is for agents without metadata,
/// which may know only the old names.
fn old_name<'a>(device: &Device, action: &'a str) -> &'a str {
    let has = |word: &str| {
        device.attributes.iter().any(|(name, value)| is_action(name) && value.trim().eq_ignore_ascii_case(word))
    };
    match action {
        "off" if has("disable") || has("enable") => "disable",
        "on" if has("disable") || has("enable") => "enable",
        _ => action,
    }
}

/// All names of the option that is called `name`, if it has several.
fn aliases(name: &str) -> Option<&'static [&'static str]> {
    ALIASES.into_iter().find(|names| names.contains(&name))
}

impl Metadata {
    /// The agent's name for the option that the file calls `name`, if the agent has this option.
    #[must_use]
    pub fn name_of<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        let plain = name.to_ascii_lowercase().replace('-', "_");
        let known = |name: &str| self.parameter(name).map(|parameter| parameter.name.as_str());
        if let Some(known) = known(name).or_else(|| known(&plain)) {
            return Some(known);
        }
        if let Some(newer) = self.parameters.iter().find(|parameter| parameter.obsoletes.as_deref() == Some(&plain)) {
            return Some(&newer.name);
        }
        aliases(&plain)?.iter().find_map(|name| known(name))
    }

    /// The name under which the agent gets the device's attribute `name`. `None` if the agent lacks this option, or if
    /// `name` would have to be translated and the device also sets the option under a name that the agent knows.
    #[must_use]
    pub fn passed_as<'a>(&'a self, device: &Device, name: &'a str) -> Option<&'a str> {
        let known = self.name_of(name)?;
        let same = |other: &str| other == known || aliases(known).is_some_and(|names| names.contains(&other));
        let replaces = |other: &str| other != name && self.parameter(other).is_some() && same(other);
        let replaced = known != name && device.attributes.iter().any(|(other, _)| replaces(other));
        if replaced { None } else { Some(known) }
    }

    /// Whether `given` is another name of the option `parameter`.
    #[must_use]
    pub fn is_name_of(&self, given: &str, parameter: &Parameter) -> bool {
        let plain = given.to_ascii_lowercase().replace('-', "_");
        self.name_of(given) == Some(&parameter.name)
            || parameter.obsoletes.as_deref() == Some(&plain)
            || aliases(&plain).is_some_and(|names| names.contains(&parameter.name.as_str()))
    }
}

/// The options for the device's agent: the attributes from cluster.conf, the node's name, the agent's name and the
/// action. The attributes get the names that the agent knows.
///
/// Without metadata the attributes keep their names, and the action is given as both `option` and `action`.
#[must_use]
pub fn build(device: &Device, node: &str, action: Option<&str>, metadata: Option<&Metadata>) -> Vec<(String, String)> {
    let given = |name: &str| device.attributes.iter().rfind(|(given, _)| given == name);
    let mut options = Vec::new();
    for (name, value) in &device.attributes {
        if is_action(name) || ADDED.contains(&name.as_str()) {
            continue;
        }
        let known = metadata.and_then(|metadata| metadata.passed_as(device, name));
        // Trim addresses and plugs. Other values stay as they are, because blanks can be part of a password.
        let plain = name.to_ascii_lowercase();
        let selects = PLUG.contains(&plain.as_str()) || ADDRESS.contains(&plain.as_str());
        let value = if selects { value.trim() } else { value };
        options.push((known.unwrap_or(name).to_owned(), value.to_owned()));
    }

    let nodename = match given("nodename") {
        Some((_, value)) => value.as_str(),
        None => node,
    };
    options.push(("nodename".into(), nodename.into()));
    options.push(("agent".into(), device.agent.clone()));
    if let Some(action) = action {
        let action = if metadata.is_none() { old_name(device, action) } else { action };
        let names = match metadata.and_then(|metadata| metadata.name_of("action")) {
            Some(known) => vec![known],
            None => vec!["option", "action"],
        };
        options.extend(names.into_iter().map(|name| (name.to_owned(), action.to_owned())));
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    fn device(attributes: &[(&str, &str)]) -> Device {
        let attributes = attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        Device { name: "a".into(), agent: "fence_a".into(), attributes }
    }

    fn knows(names: &[&str]) -> Metadata {
        let parameters: String = names.iter().map(|name| format!("<parameter name='{name}'/>")).collect();
        let text = format!("<resource-agent name='a'><parameters>{parameters}</parameters><actions/></resource-agent>");
        Metadata::parse(text.as_bytes()).unwrap()
    }

    fn options(device: &Device, action: Option<&str>, metadata: Option<&Metadata>) -> String {
        let options = build(device, "xen1", action, metadata);
        options.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn an_agent_gets_the_action_under_the_name_it_knows() {
        for name in ["option", "action", "operation", "Option"] {
            let device = device(&[(name, " Off\u{a0}")]);
            assert_eq!(action(&device).as_deref(), Some("off"));
            let tail = "nodename=xen1 agent=fence_a";
            assert_eq!(options(&device, Some("off"), Some(&knows(&["action"]))), format!("{tail} action=off"));
            assert_eq!(options(&device, Some("off"), Some(&knows(&["option"]))), format!("{tail} option=off"));
            // Without metadata the agent gets both names and ignores one.
            assert_eq!(options(&device, Some("off"), None), format!("{tail} option=off action=off"));
            assert_eq!(options(&device, Some("off"), Some(&knows(&[]))), format!("{tail} option=off action=off"));
        }
    }

    #[test]
    fn old_names_are_replaced_by_those_of_the_agent() {
        let old =
            device(&[("hostname", "10.0.0.1"), ("login", "u"), ("passwd", " x y "), ("blade", " 3"), ("Ssl", "1")]);
        let tail = "nodename=xen1 agent=fence_a";
        let today = knows(&["ip", "username", "password", "plug", "ssl"]);
        assert_eq!(
            options(&old, None, Some(&today)),
            format!("ip=10.0.0.1 username=u password= x y  plug=3 ssl=1 {tail}")
        );
        let between = knows(&["ipaddr", "login", "passwd", "port"]);
        assert_eq!(
            options(&old, None, Some(&between)),
            format!("ipaddr=10.0.0.1 login=u passwd= x y  port=3 Ssl=1 {tail}")
        );
        // An attribute whose name the agent knows takes precedence over one with another name.
        let both = device(&[("ipaddr", "10.0.0.1"), ("port", "1"), ("hostname", "n1"), ("domain", "d")]);
        let debian = knows(&["ip", "ipaddr", "plug", "port"]);
        assert_eq!(options(&both, None, Some(&debian)), format!("ipaddr=10.0.0.1 port=1 hostname=n1 domain=d {tail}"));
    }

    #[test]
    fn an_agent_without_metadata_gets_the_names_of_the_file() {
        let old = device(&[("ipaddr", "10.0.0.1"), ("passwd", "x y"), ("nodename", "other")]);
        assert_eq!(options(&old, None, None), "ipaddr=10.0.0.1 passwd=x y nodename=other agent=fence_a");
    }
}
