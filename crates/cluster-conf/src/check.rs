//! Checks a cluster.conf. Reports every error, and everything that may surprise an administrator, with
//! line and column.
//!
//! The daemon stops at the first error, but an administrator wants to see all of them. So names and
//! values are first compared with the [`schema`](crate::schema). Then the file is read as the daemon
//! reads it, and the result is checked: fencing, votes, links, times.

mod agents;
mod fencing;
mod names;
mod times;
mod votes;

pub use agents::Agents;

use std::collections::BTreeMap;
use std::fmt;

use roxmltree::{Document, Node};

use crate::reader::fence_devices;
use crate::{Bound, ClusterNode, Conf, ConfError};

/// How serious a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The daemon refuses the file, or something in it cannot work.
    Error,
    /// The file works, but perhaps not as its author expects.
    Warning,
}

impl fmt::Display for Severity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Error => "error",
            Self::Warning => "warning",
        })
    }
}

/// One error or warning about the file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub severity: Severity,
    pub line: u32,
    pub column: u32,
    pub what: String,
}

/// The result of a check.
#[derive(Debug, Clone)]
pub struct Report {
    /// Errors before warnings, each in the order of the file.
    pub findings: Vec<Finding>,
    /// The configuration as the daemon reads it, or `None` if the daemon refuses the file.
    pub conf: Option<Conf>,
}

impl Report {
    #[must_use]
    pub fn count(&self, severity: Severity) -> usize {
        self.findings.iter().filter(|finding| finding.severity == severity).count()
    }

    /// How long hosts with this configuration may take to reset themselves.
    #[must_use]
    pub fn bound(&self) -> Option<Bound> {
        self.conf.as_ref().and_then(Bound::of)
    }
}

/// The largest number of findings that are kept, so that a file full of errors cannot fill the memory.
const MAX_FINDINGS: usize = 1000;

/// Checks `text`. With `agents`, also asks the fence agents about their devices.
#[must_use]
pub fn check(text: &str, agents: Option<&dyn Agents>) -> Report {
    let read = Conf::parse("", text);
    // If the text is not XML, only `read` has the error, and there is nothing else to check.
    let list = match Document::parse(text) {
        Ok(document) => collect(&document, read.as_ref().ok(), agents),
        Err(_) => Vec::new(),
    };
    report(list, read)
}

fn collect(document: &Document<'_>, conf: Option<&Conf>, agents: Option<&dyn Agents>) -> Vec<Finding> {
    let root = document.root_element();
    let mut findings = Findings { list: Vec::new(), document, declared: fence_devices(root) };
    names::check(root, &mut findings);
    fencing::leave_running(root, &mut findings);
    if let Some(conf) = conf {
        fencing::check(root, conf, &mut findings);
        votes::check(root, conf, &mut findings);
        times::check(root, conf, &mut findings);
        if let Some(agents) = agents {
            agents::check(root, conf, agents, &mut findings);
        }
    }
    findings.list
}

fn report(mut list: Vec<Finding>, read: Result<Conf, ConfError>) -> Report {
    let conf = match read {
        Ok(conf) => {
            for warning in &conf.warnings {
                add_unless_known(&mut list, Severity::Warning, warning);
            }
            Some(conf)
        }
        Err(error) => {
            add_unless_known(&mut list, Severity::Error, &error);
            None
        }
    };
    list.sort();
    list.dedup();
    Report { findings: list, conf }
}

/// Adds an error or warning of the reader, unless the schema check has a finding at the same position. The schema's
/// finding is more helpful, because it suggests a correction.
fn add_unless_known(list: &mut Vec<Finding>, severity: Severity, ConfError { at, what, .. }: &ConfError) {
    let is_there = |known: &Finding| known.severity == severity && known.line == at.row && known.column == at.col;
    if list.len() <= MAX_FINDINGS && !list.iter().any(is_there) {
        list.push(Finding { severity, line: at.row, column: at.col, what: what.clone() });
    }
}

/// Collects the findings. Also finds the `fencedevice` that a `device` names.
#[derive(Debug)]
struct Findings<'a, 'input> {
    list: Vec<Finding>,
    document: &'a Document<'input>,
    /// The `fencedevice`s by name.
    declared: BTreeMap<&'a str, Node<'a, 'input>>,
}

impl<'a> Findings<'a, '_> {
    fn is_full(&self) -> bool {
        self.list.len() >= MAX_FINDINGS
    }

    /// The value that the device's agent gets for one of `names`. An attribute of the `device` overrides
    /// that of its `fencedevice`.
    fn option(&self, device: Node<'a, '_>, names: &[&str]) -> Option<&'a str> {
        let of = |node: Node<'a, '_>| names.iter().find_map(|name| node.attribute(*name));
        if let Some(value) = of(device) {
            return Some(value);
        }
        let fencedevice = self.declared.get(device.attribute("name")?)?;
        of(*fencedevice)
    }

    /// The name of the device's agent.
    fn agent_of(&self, device: Node<'a, '_>) -> &'a str {
        let declared = device.attribute("name").and_then(|name| self.declared.get(name));
        declared.and_then(|device| device.attribute("agent")).map_or("", crate::fence::agent_name)
    }

    /// Adds a finding at the byte `offset` in the text.
    fn add(&mut self, severity: Severity, offset: usize, what: String) {
        if self.is_full() {
            return;
        }
        let at = self.document.text_pos_at(offset);
        self.list.push(Finding { severity, line: at.row, column: at.col, what });
    }

    fn error(&mut self, node: Node<'a, '_>, what: impl Into<String>) {
        self.add(Severity::Error, node.range().start, what.into());
    }

    fn warning(&mut self, node: Node<'a, '_>, what: impl Into<String>) {
        self.add(Severity::Warning, node.range().start, what.into());
    }

    /// Adds a finding at an attribute of `node`, or at `node` itself if it has no such attribute.
    fn add_at_attribute(&mut self, severity: Severity, node: Node<'a, '_>, name: &str, what: impl Into<String>) {
        let attribute = node.attributes().find(|attribute| attribute.name() == name);
        let at = attribute.map_or(node.range().start, |attribute| attribute.range().start);
        self.add(severity, at, what.into());
    }
}

fn child<'a, 'input>(node: Node<'a, 'input>, name: &str) -> Option<Node<'a, 'input>> {
    node.children().find(|child| child.has_tag_name(name))
}

fn clusternodes<'a, 'input>(root: Node<'a, 'input>) -> impl Iterator<Item = Node<'a, 'input>> {
    let list = child(root, "clusternodes");
    list.into_iter().flat_map(|list| list.children().filter(|node| node.has_tag_name("clusternode")))
}

fn node_of<'c>(conf: &'c Conf, element: Node<'_, '_>) -> Option<&'c ClusterNode> {
    conf.nodes.iter().find(|node| element.attribute("name") == Some(node.name.as_str()))
}

fn methods<'a, 'input>(clusternode: Node<'a, 'input>) -> impl Iterator<Item = Node<'a, 'input>> {
    in_fence(clusternode, "method")
}

/// In the order of [`crate::ClusterNode::all_methods`].
fn all_methods<'a, 'input>(clusternode: Node<'a, 'input>) -> impl Iterator<Item = Node<'a, 'input>> {
    in_fence(clusternode, "unproven").chain(methods(clusternode))
}

fn in_fence<'a, 'input>(clusternode: Node<'a, 'input>, tag: &'static str) -> impl Iterator<Item = Node<'a, 'input>> {
    let fence = clusternode.children().filter(|child| child.has_tag_name("fence"));
    fence.flat_map(move |fence| fence.children().filter(move |child| child.has_tag_name(tag)))
}

/// The `device`s of a method, or of `<unfence>`.
fn devices<'a, 'input>(method: Node<'a, 'input>) -> impl Iterator<Item = Node<'a, 'input>> {
    method.children().filter(|child| child.has_tag_name("device"))
}

#[cfg(test)]
mod tests;
