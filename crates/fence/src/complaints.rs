//! Checks a fence device of cluster.conf against its agent's metadata, which list the agent's options and actions. So
//! `cluster-conf check` finds a wrong option before a fencing fails because of it.

use cluster_conf::Device;
use cluster_conf::check::Severity;

use crate::metadata::{Content, Metadata};
use crate::options;
use crate::way::Way;

/// Attributes that a device may have whatever its agent is, because cluster-join itself uses or sets them.
const COMMON: [&str; 5] = ["nodename", "agent", "timeout", "delay", "power_timeout"];

impl Metadata {
    /// Lists what is wrong with the device. An error means that the agent cannot work: an option is missing, a value is
    /// wrong, or the agent does not offer the action. Warnings are about options that the agent ignores or gets under
    /// another name, and about agents that may report success too early.
    #[must_use]
    pub fn complaints(&self, device: &Device) -> Vec<(Severity, String)> {
        let mut complaints = self.check_options(device);
        complaints.extend(self.missing(device).map(|what| (Severity::Error, what)));
        complaints.extend(self.check_action(device));
        for (_, what) in &mut complaints {
            what.insert_str(0, &format!("device {}: ", device.name));
        }
        complaints
    }

    fn check_options(&self, device: &Device) -> Vec<(Severity, String)> {
        let mut complaints = Vec::new();
        let agent = &device.agent;
        for (name, value) in &device.attributes {
            let Some(known) = self.name_of(name) else {
                if name.starts_with("pcmk_") {
                    complaints.push((Severity::Warning, format!("{name} is an option of pacemaker and is ignored")));
                } else if !COMMON.contains(&name.as_str()) && !options::is_action(name) {
                    complaints
                        .push((Severity::Warning, format!("{agent} does not know {name}{}", self.spelling_hint(name))));
                }
                continue;
            };
            let content = self.parameter(known).map(|parameter| &parameter.content);
            if content == Some(&Content::Boolean) && value.is_empty() {
                complaints.push((Severity::Warning, format!("{name} has no value, so {agent} ignores it")));
            } else if let Some(content) = content
                && let Some(wanted) = content.refuses(value.trim())
            {
                complaints.push((Severity::Error, format!("{name}=\"{value}\" is not {wanted}")));
            }
            if known != name {
                let what = if options::is_action(name) || self.passed_as(device, name).is_some() {
                    format!("{agent} does not know {name}: it is passed as {known}")
                } else {
                    format!("{agent} does not know {name}: another option takes its place")
                };
                complaints.push((Severity::Warning, what));
            }
        }
        complaints
    }

    /// A message for each option that the agent requires, that has no default, and that the device lacks.
    fn missing(&self, device: &Device) -> impl Iterator<Item = String> {
        let needed = self.parameters.iter().filter(|parameter| parameter.required && !parameter.deprecated);
        let needed = needed.filter(|parameter| parameter.default.as_deref().is_none_or(str::is_empty));
        needed.filter_map(|parameter| {
            let name = parameter.name.as_str();
            let sets_it = |(given, value): &(String, String)| !value.is_empty() && self.is_name_of(given, parameter);
            let is_set = COMMON.contains(&name) || options::is_action(name) || device.attributes.iter().any(sets_it);
            if is_set { None } else { Some(format!("{} needs {name}", device.agent)) }
        })
    }

    fn check_action(&self, device: &Device) -> Vec<(Severity, String)> {
        let mut complaints = Vec::new();
        let agent = &device.agent;
        let action = options::action(device);
        if let Some(action) = action.as_deref()
            && !action.is_empty()
            && !self.offers(action)
        {
            let what = format!("{agent} does not offer the action {action}, only {}", self.actions.join(", "));
            complaints.push((Severity::Error, what));
        }
        if !self.offers("off") && !self.offers("reboot") {
            complaints.push((Severity::Error, format!("{agent} offers neither off nor reboot")));
        }
        let way = Way::of(device, action.as_deref(), Some(self));
        if way.replaces_cycle {
            let what = format!(
                "with method=\"cycle\" {agent} reports success before the power is off: the device is switched off and \
                 on in two steps instead"
            );
            complaints.push((Severity::Warning, what));
        } else if way.confirm && action.as_deref() != Some("on") {
            let what = format!(
                "{agent} has no power_timeout, so it may report success before the power is off: its device has to \
                 confirm that it is off"
            );
            complaints.push((Severity::Warning, what));
        }
        complaints
    }

    /// A hint for a misspelled option: a known one that differs from `name` by one or two letters.
    fn spelling_hint(&self, name: &str) -> String {
        let known = self.parameters.iter().map(|parameter| (distance(name, &parameter.name), &parameter.name));
        match known.min() {
            Some((1 | 2, near)) if name.len() > 3 => format!("; it knows {near}"),
            _ => String::new(),
        }
    }
}

impl Content {
    /// If `value` is wrong, returns a text that says which values are allowed.
    fn refuses(&self, value: &str) -> Option<String> {
        let number = |text: &str| !text.is_empty() && text.len() < 10 && text.bytes().all(|byte| byte.is_ascii_digit());
        let words = ["1", "0", "on", "off", "yes", "no", "true", "false"];
        match self {
            Self::Boolean if !words.contains(&value.to_ascii_lowercase().as_str()) => Some("yes or no".into()),
            Self::Integer if !number(value.strip_prefix('-').unwrap_or(value)) => Some("a number".into()),
            // A time with a unit, such as `5s`, is refused by the agents.
            Self::Second if !number(value) => Some("a number of seconds".into()),
            Self::Select(values) if !values.iter().any(|known| known.eq_ignore_ascii_case(value)) => {
                Some(format!("one of {}", values.join(", ")))
            }
            _ => None,
        }
    }
}

/// How many letters have to be added, removed or changed to turn one word into the other.
fn distance(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().take(64).collect();
    let mut row: Vec<usize> = (0..=other.len()).collect();
    for (at, letter) in one.chars().take(64).enumerate() {
        let mut diagonal = row[0];
        row[0] = at + 1;
        for (column, wanted) in other.iter().enumerate() {
            let changed = diagonal + usize::from(letter != *wanted);
            diagonal = row[column + 1];
            row[column + 1] = changed.min(diagonal + 1).min(row[column] + 1);
        }
    }
    row[other.len()]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::tests::APC;

    fn complaints(attributes: &[(&str, &str)]) -> Vec<String> {
        let attributes = attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let device = Device { name: "d".into(), agent: "fence_x".into(), attributes };
        let complaints = Metadata::parse(APC.as_bytes()).unwrap().complaints(&device);
        complaints.into_iter().map(|(severity, what)| format!("{severity}: {what}")).collect()
    }

    #[test]
    fn old_and_new_names_are_known() {
        assert_eq!(complaints(&[("ip", "a"), ("plug", "1"), ("action", "off")]), [""; 0]);
        let old = [("ipaddr", "a"), ("port", "1"), ("timeout", "5"), ("nodename", "x")];
        assert_eq!(complaints(&old), [""; 0]);
    }

    #[test]
    fn an_option_that_is_passed_under_another_name_is_a_warning() {
        let old = [("hostname", "a"), ("blade", "1"), ("option", "Disable"), ("Lanplus", ""), ("ip", "b")];
        let wanted = [
            "warning: device d: fence_x does not know hostname: another option takes its place",
            "warning: device d: fence_x does not know blade: it is passed as plug",
            "warning: device d: fence_x does not know option: it is passed as action",
            "warning: device d: Lanplus has no value, so fence_x ignores it",
            "warning: device d: fence_x does not know Lanplus: it is passed as lanplus",
        ];
        assert_eq!(complaints(&old), wanted);
    }

    #[test]
    fn unknown_missing_and_wrong_options_are_reported() {
        let bad = [
            ("ip", "a"),
            ("lan_plus", "1"),
            ("colour", "red"),
            ("pcmk_host_map", "x"),
            ("lanplus", "maybe"),
            ("power_wait", "soon"),
            ("ipport", "x"),
            ("method", "axe"),
            ("action", "explode"),
        ];
        let wanted = [
            "warning: device d: fence_x does not know lan_plus; it knows lanplus",
            "warning: device d: fence_x does not know colour",
            "warning: device d: pcmk_host_map is an option of pacemaker and is ignored",
            "error: device d: lanplus=\"maybe\" is not yes or no",
            "error: device d: power_wait=\"soon\" is not a number of seconds",
            "error: device d: ipport=\"x\" is not a number",
            "error: device d: method=\"axe\" is not one of onoff, cycle",
            "error: device d: fence_x needs plug",
            "error: device d: fence_x does not offer the action explode, only on, off, reboot, status",
        ];
        assert_eq!(complaints(&bad), wanted);
    }

    #[test]
    fn a_time_is_a_whole_number_without_a_unit() {
        let power_wait = |value| complaints(&[("ip", "a"), ("plug", "1"), ("power_wait", value)]);
        assert_eq!((power_wait("5"), power_wait(" 0 ")), (vec![], vec![]));
        for wrong in ["5s", "1m", "0.5", "-1", ""] {
            let wanted = format!("error: device d: power_wait=\"{wrong}\" is not a number of seconds");
            assert_eq!(power_wait(wrong), [wanted]);
        }
    }

    #[test]
    fn an_agent_that_may_report_success_too_early_is_a_warning() {
        let cycle = [("ip", "a"), ("plug", "1"), ("method", "CYCLE")];
        let found = complaints(&cycle);
        assert!(found.len() == 1 && found[0].contains("reports success before the power is off"), "{found:?}");
        let without_timeout = APC.replace("power_timeout", "colour");
        let device = Device { name: "d".into(), agent: "fence_x".into(), attributes: Vec::new() };
        let found = Metadata::parse(without_timeout.as_bytes()).unwrap().complaints(&device);
        assert!(found.last().unwrap().1.contains("has to confirm that it is off"), "{found:?}");
    }
}
