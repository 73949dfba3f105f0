//! Records in cluster.conf which fence methods have been seen to reset the right machine.
//!
//! A device that is wired to another machine reports success too. So cluster-setup writes a new method as an
//! `<unproven>` element, which is never used for a fencing. `cluster-fence test --really` then runs a trial: it
//! power-cycles the node with that method, and watches the node reboot. After that the element becomes a `<method>`
//! with a `<proof>`. A `<method>` without a proof, as in a file written by hand, is used all the same.

use std::ops::Range;

use anyhow::{Context, Result};
use roxmltree::{Document, Node};

use crate::edit::{apply_edits, with_grace_of_at_least, with_indent};
use crate::fence::is_manual_agent;
use crate::secret::is_secret_option;
use crate::{ClusterNode, Conf, Method, grace_of_pair, hash};

/// Options with these words say how a device is used, and not which machine it switches.
const HARMLESS: [&str; 5] = ["username", "login", "delay", "timeout", "wait"];

/// The `<proof>` of a method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proof {
    /// The method's name.
    pub method: String,
    /// Its [`Method::fingerprint`] at the trial. An administrator who vouches for a method leaves it out.
    pub fingerprint: Option<String>,
    /// The method was `<unproven>`, and becomes that again on another machine.
    pub is_required: bool,
}

impl Method {
    /// A hash of the agents, and of the options that may choose the machine. A new password does not change it.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let chooses_machine = |name: &str| !is_secret_option(name) && !HARMLESS.iter().any(|word| name.contains(word));
        let mut lines = Vec::new();
        for device in &self.devices {
            let options = device.attributes.iter().filter(|(name, _)| chooses_machine(name));
            let mut options: Vec<_> = options.map(|(name, value)| format!("{name}={value}")).collect();
            options.sort();
            lines.push(device.agent.clone());
            lines.extend(options);
        }
        hash(&lines.join("\n"))[..12].to_owned()
    }
}

impl ClusterNode {
    /// The unproven methods, and then those that are used for fencing.
    pub fn all_methods(&self) -> impl Iterator<Item = &Method> {
        self.unproven.iter().chain(&self.methods)
    }

    /// Whether the method is used for fencing, and has a proof that fits its present options.
    #[must_use]
    pub fn is_proven(&self, method: &Method) -> bool {
        let fits = |proof: &Proof| match &proof.fingerprint {
            Some(fingerprint) => *fingerprint == method.fingerprint(),
            None => true,
        };
        self.methods.contains(method) && self.proofs.iter().any(|proof| proof.method == method.name && fits(proof))
    }

    /// The method that the next trial is to prove.
    #[must_use]
    pub fn next_to_prove(&self) -> Option<&Method> {
        let has_device = |method: &Method| method.devices.iter().any(|device| !is_manual_agent(&device.agent));
        self.all_methods().find(|method| has_device(method) && !self.is_proven(method))
    }

    /// All methods, with the one that is to be proven first. A test really switches only the first method.
    #[must_use]
    pub fn methods_to_test(&self) -> Vec<Method> {
        let next = self.next_to_prove();
        let mut methods: Vec<Method> = self.all_methods().cloned().collect();
        methods.sort_by_key(|method| Some(method) != next);
        methods
    }
}

/// Returns `text` with this method of `node` as a proven `<method>`. If hosts can become a pair because of that, their
/// watchdog gets the `quorum_grace` that a pair needs.
///
/// # Errors
/// `text` is not a cluster.conf, or its node has no such method.
pub fn with_proof(text: &str, node: &str, method: &Method) -> Result<String> {
    let before = Conf::parse("cluster.conf", text)?;
    let known = find(&before, node)?;
    let is_waiting = known.unproven.contains(method);
    let required = if is_waiting || is_required(known, method) { " required=\"1\"" } else { "" };
    let proof = format!("<proof fingerprint=\"{}\"{required}/>", method.fingerprint());
    let text = rewritten(text, node, method, "method", &proof)?;
    let after = Conf::parse("cluster.conf", &text)?;
    if is_waiting && after.may_become_pair() {
        return with_grace_of_at_least(&text, grace_of_pair(after.fence_daemon.post_fail_delay));
    }
    Ok(text)
}

/// Returns `text` with this method of `node` as `<unproven>`, so that it is no longer used for fencing.
///
/// # Errors
/// As [`with_proof`].
pub fn with_unproven(text: &str, node: &str, method: &Method) -> Result<String> {
    rewritten(text, node, method, "unproven", "")
}

/// Returns `text` without the proofs of a node that runs on another machine now. Its methods that were once
/// `<unproven>` become that again. The others stay in use.
///
/// # Errors
/// `text` is not a cluster.conf, or has no such node.
pub fn without_proofs(text: &str, node: &str) -> Result<String> {
    let conf = Conf::parse("cluster.conf", text)?;
    let known = find(&conf, node)?;
    let mut text = text.to_owned();
    for method in &known.methods {
        let tag = if is_required(known, method) { "unproven" } else { "method" };
        text = rewritten(&text, node, method, tag, "")?;
    }
    Ok(text)
}

fn find<'a>(conf: &'a Conf, node: &str) -> Result<&'a ClusterNode> {
    conf.nodes.iter().find(|it| it.name == node).with_context(|| format!("{node} is no longer in cluster.conf"))
}

fn is_required(node: &ClusterNode, method: &Method) -> bool {
    node.proofs.iter().any(|proof| proof.method == method.name && proof.is_required)
}

/// Renames the XML element of `method` to `tag`, and replaces its `<proof>` with `proof`.
fn rewritten(text: &str, node: &str, method: &Method, tag: &str, proof: &str) -> Result<String> {
    let conf = Conf::parse("cluster.conf", text)?;
    let document = Document::parse(text)?;
    let is_node = |it: &Node<'_, '_>| it.has_tag_name("clusternode") && it.attribute("name") == Some(node);
    let fences = document.descendants().filter(is_node).flat_map(|it| children(it, "fence"));
    // The elements in the order of `all_methods`, so that each can be matched with its parsed method.
    let elements = ["unproven", "method"].map(|tag| fences.clone().flat_map(move |fence| children(fence, tag)));
    let known_node = find(&conf, node)?;
    let mut methods = elements.into_iter().flatten().zip(known_node.all_methods());
    let (element, _) = methods
        .find(|(_, known)| *known == method)
        .with_context(|| format!("the fence method {} of {node} has changed in cluster.conf", method.name))?;
    let Some(last_device) = children(element, "device").last() else { return Ok(text.to_owned()) };

    let name_at = |start: usize| start..start + element.tag_name().name().len();
    let closing = text[..element.range().end].rfind("</").context("a fence method has no end")?;
    let mut edits: Vec<(Range<usize>, String)> =
        vec![(name_at(element.range().start + 1), tag.into()), (name_at(closing + 2), tag.into())];
    edits.extend(children(element, "proof").map(|old| (with_indent(text, old.range()), String::new())));
    if !proof.is_empty() {
        let Range { start, end } = last_device.range();
        let indent = &text[with_indent(text, start..start)];
        edits.push((end..end, format!("{indent}{proof}")));
    }
    Ok(apply_edits(text, edits))
}

fn children<'a, 'input>(parent: Node<'a, 'input>, tag: &'static str) -> impl Iterator<Item = Node<'a, 'input>> + Clone {
    parent.children().filter(move |child| child.has_tag_name(tag))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::check;
    use crate::without_secrets;

    /// n1 has a proof from a trial, n2 waits for one, and n3 was written by hand.
    const GOLDEN: &str = include_str!("../../../tests/golden/cluster/proofs.conf");

    fn node(text: &str, name: &str) -> ClusterNode {
        find(&Conf::parse("", text).unwrap(), name).unwrap().clone()
    }

    /// The number of methods that count, and the name of the next method to prove.
    fn state(text: &str, name: &str) -> (usize, Option<String>) {
        let node = node(text, name);
        (node.methods.len(), node.next_to_prove().map(|method| method.name.clone()))
    }

    fn proved(text: &str, name: &str) -> String {
        with_proof(text, name, &node(text, name).methods_to_test()[0]).unwrap()
    }

    #[test]
    fn a_new_method_counts_only_between_its_trial_and_a_change_of_the_machine() {
        assert_eq!(check(GOLDEN, None).findings, []);
        assert_eq!(state(GOLDEN, "n2"), (0, Some("apc-n2".into())));
        let text = proved(GOLDEN, "n2");
        assert_eq!(state(&text, "n2"), (1, None));
        assert_eq!(Conf::parse("", &text).unwrap().watchdog.unwrap().quorum_grace.as_secs(), 25);
        assert_eq!(proved(&text, "n2"), text);
        assert_eq!(without_proofs(&text, "n2").unwrap().replace("grace=\"25\"", "grace=\"5\""), GOLDEN);
    }

    #[test]
    fn methods_by_hand_always_count_and_are_tried_one_after_the_other() {
        assert_eq!(state(GOLDEN, "n3"), (4, Some("ipmi".into())));
        let first = proved(GOLDEN, "n3");
        assert_eq!(state(&first, "n3"), (4, Some("outlet".into())));
        let both = proved(&first, "n3");
        assert_eq!(state(&both, "n3"), (4, None));
        assert_eq!(state(&without_proofs(&both, "n3").unwrap(), "n3"), (4, Some("ipmi".into())));
    }

    #[test]
    fn a_proof_outlasts_a_new_password_but_not_another_plug() {
        for text in [GOLDEN, &GOLDEN.replace("s3cret", "other"), &without_secrets(GOLDEN).unwrap()] {
            assert_eq!(state(text, "n1"), (1, None));
        }
        let moved = GOLDEN.replace("plug=\"1\"", "plug=\"9\"");
        assert_eq!(state(&moved, "n1"), (1, Some("apc-n1".into())));
        assert!(with_proof(&moved, "n1", &node(GOLDEN, "n1").methods[0]).is_err());
    }
}
