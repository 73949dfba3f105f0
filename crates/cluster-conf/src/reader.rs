//! Reads the XML of cluster.conf into a [`Conf`], with the position of every error and warning.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use roxmltree::{Attribute, Document, Node};

use crate::conf::{ClusterNode, Conf, ConfError, MAX_NODES};
use crate::fence::{Device, Method, Watchdog, agent_name, leaves_running};
use crate::node_id::NodeId;
use crate::proof::Proof;
use crate::schema;
use crate::syntax::document;

/// The longest name of a cluster. Longer ones do not fit into the lock tables of gfs2 and the kernel's DLM.
const MAX_NAME: usize = 15;
/// The largest number of warnings that are kept, so that a bad file cannot fill the memory.
const MAX_WARNINGS: usize = 200;

impl Conf {
    /// Parses `text`. Errors and warnings name `file`.
    ///
    /// # Errors
    /// Malformed XML, a value out of range, or values that contradict each other.
    pub fn parse(file: &str, text: &str) -> Result<Self, ConfError> {
        let document = document(file, text)?;
        let conf = Reader { file, document: &document, warnings: Vec::new() }.cluster(document.root_element())?;
        Ok(Self { text: text.into(), ..conf })
    }
}

/// Reads one file, and collects the warnings about it.
struct Reader<'a, 'input> {
    file: &'a str,
    document: &'a Document<'input>,
    warnings: Vec<ConfError>,
}

/// Sections that cause no warning: those for other programs of cman's cluster suite, and `fencedevices`, which
/// [`fence_devices`] reads.
const IGNORED: [&str; 9] =
    ["fence_xvmd", "dlm", "gfs_controld", "group", "logging", "rm", "clvmd", "uidgid", "fencedevices"];

impl<'a, 'input> Reader<'a, 'input> {
    fn error(&self, at: usize, what: impl fmt::Display) -> ConfError {
        ConfError { file: self.file.into(), at: self.document.text_pos_at(at), what: what.to_string() }
    }

    fn node_error(&self, node: Node<'a, 'input>, what: impl fmt::Display) -> ConfError {
        self.error(node.range().start, what)
    }

    fn warn(&mut self, at: usize, what: impl fmt::Display) {
        if self.warnings.len() < MAX_WARNINGS {
            let warning = self.error(at, what);
            self.warnings.push(warning);
        }
    }

    fn unknown_attributes(&mut self, node: Node<'a, 'input>, known: &[&str]) {
        for attribute in node.attributes().filter(|attribute| !known.contains(&attribute.name())) {
            let what = format!("`{}' of <{}> is unknown and ignored", attribute.name(), node.tag_name().name());
            self.warn(attribute.range().start, what);
        }
    }

    fn attribute(node: Node<'a, 'input>, name: &str) -> Option<Attribute<'a, 'input>> {
        node.attributes().find(|attribute| attribute.name() == name)
    }

    fn required(&self, node: Node<'a, 'input>, name: &str) -> Result<&'a str, ConfError> {
        match Self::attribute(node, name) {
            Some(attribute) if !attribute.value().is_empty() => Ok(node.attribute(name).unwrap_or_default()),
            _ => Err(self.node_error(node, format!("<{}> needs a {name}", node.tag_name().name()))),
        }
    }

    /// The number in the attribute `name`, or `None` if there is no such attribute. A value that is no number, or for
    /// which `fits` is false, is an error. `wanted` describes the allowed values in that error.
    fn number<T: std::str::FromStr>(
        &self,
        node: Node<'a, 'input>,
        name: &str,
        wanted: &str,
        fits: impl Fn(&T) -> bool,
    ) -> Result<Option<T>, ConfError> {
        let Some(attribute) = Self::attribute(node, name) else { return Ok(None) };
        match attribute.value().parse() {
            Ok(number) if fits(&number) => Ok(Some(number)),
            _ => {
                let what = format!("{name}=`{}' of <{}> is not {wanted}", attribute.value(), node.tag_name().name());
                Err(self.error(attribute.range().start, what))
            }
        }
    }

    fn cluster(mut self, root: Node<'a, 'input>) -> Result<Conf, ConfError> {
        if root.tag_name().name() != "cluster" {
            return Err(self.node_error(root, format!("<{}> where <cluster> was expected", root.tag_name().name())));
        }
        self.unknown_attributes(root, &attributes_of(root));
        let name = self.required(root, "name")?.to_owned();
        if name.len() > MAX_NAME || !name.chars().all(|c| c.is_ascii_graphic() && !"/:\"'".contains(c)) {
            let what =
                format!("cluster name `{name}' is not 1 to {MAX_NAME} printable characters without / : and quotes");
            return Err(self.node_error(root, what));
        }
        self.required(root, "config_version")?;
        let version = self.number(root, "config_version", "a number above 0", |n| *n > 0)?.unwrap_or(1);
        let mut conf = Conf { version, ..Conf::plain(name, Vec::new()) };
        let mut seen = BTreeSet::new();
        let mut cman = None;
        let mut nodes = None;
        let mut watchdog = None;
        for child in root.children().filter(Node::is_element) {
            let tag = child.tag_name().name();
            let is_second = !seen.insert(tag);
            if is_second && ["cman", "clusternodes", "watchdog"].contains(&tag) {
                return Err(self.node_error(child, format!("a second <{tag}>")));
            }
            match tag {
                "cman" => cman = Some(child),
                "clusternodes" => nodes = Some(child),
                "totem" | "fence_daemon" if is_second => {
                    self.warn(
                        child.range().start,
                        format!("a second <{tag}>: of two values for one setting, the first counts"),
                    );
                }
                "totem" | "fence_daemon" => {}
                "watchdog" => watchdog = Some(child),
                "quorumd" => {
                    self.warn(child.range().start, "<quorumd>: a quorum disk is not used; only the nodes' votes count");
                }
                tag if IGNORED.contains(&tag) => {}
                tag => self.warn(child.range().start, format!("<{tag}> is unknown and ignored")),
            }
        }

        // Reverse order, so that the first element with a setting wins, as in cman.
        for child in root.children().rev() {
            match child.tag_name().name() {
                "totem" => self.totem(child, &mut conf)?,
                "fence_daemon" => self.fence_daemon(child, &mut conf)?,
                _ => {}
            }
        }

        if let Some(watchdog) = watchdog {
            self.watchdog(watchdog, &mut conf)?;
        }
        let nodes = nodes.ok_or_else(|| self.node_error(root, "<clusternodes> is missing"))?;
        self.clusternodes(nodes, &mut conf, &fence_devices(root))?;
        self.cman(cman, root, &mut conf)?;
        self.warnings.sort_by_key(|warning| (warning.at.row, warning.at.col));
        conf.warnings = self.warnings;
        Ok(conf)
    }

    fn totem(&mut self, node: Node<'a, 'input>, conf: &mut Conf) -> Result<(), ConfError> {
        // Only `token` is used. The other attributes are settings of cman's token ring.
        self.unknown_attributes(node, &attributes_of(node));
        let fits = |token: &u64| (100..=60_000).contains(token);
        if let Some(token) = self.number(node, "token", "100 to 60000 milliseconds", fits)? {
            conf.token = Duration::from_millis(token);
        }
        Ok(())
    }

    fn fence_daemon(&mut self, node: Node<'a, 'input>, conf: &mut Conf) -> Result<(), ConfError> {
        self.unknown_attributes(node, &attributes_of(node));
        let seconds = "0 to 3600 seconds";
        let fits = |seconds: &u64| *seconds <= 3600;
        let joins = |seconds: &i64| (-1..=3600).contains(seconds);
        if let Some(delay) = self.number(node, "post_join_delay", "-1 (for ever) or 0 to 3600 seconds", joins)? {
            conf.fence_daemon.post_join_delay = u64::try_from(delay).ok().map(Duration::from_secs);
        }
        if let Some(delay) = self.number(node, "post_fail_delay", seconds, fits)? {
            conf.fence_daemon.post_fail_delay = Duration::from_secs(delay);
        }
        if let Some(delay) = self.number(node, "boot_delay", seconds, fits)? {
            conf.fence_daemon.boot_delay = Duration::from_secs(delay);
        }
        if let Some(time) = self.number(node, "override_time", seconds, fits)? {
            conf.fence_daemon.override_time = Duration::from_secs(time);
        }
        if let Some(flag) = self.number(node, "clean_start", "0 or 1", |flag: &u8| *flag <= 1)? {
            conf.fence_daemon.clean_start = flag == 1;
        }
        Ok(())
    }

    fn watchdog(&mut self, node: Node<'a, 'input>, conf: &mut Conf) -> Result<(), ConfError> {
        self.unknown_attributes(node, &attributes_of(node));
        let device = node.attribute("device").unwrap_or("/dev/watchdog");
        if !device.starts_with('/') {
            return Err(self.node_error(node, format!("device=`{device}' of <watchdog> is not an absolute path")));
        }
        let timeout = self.number(node, "timeout", "2 to 3600 seconds", |n: &u64| (2..=3600).contains(n))?;
        // When the leader's host fails, healthy hosts have a new lease after three token times at the latest. Their
        // watchdogs must not reset them before that.
        let timeout = timeout.unwrap_or_else(|| (conf.token * 4 + Duration::from_millis(999)).as_secs().max(5));
        let grace = self.number(node, "quorum_grace", "0 to 3600 seconds", |n: &u64| *n <= 3600)?.unwrap_or(0);
        conf.watchdog = Some(Watchdog {
            device: device.into(),
            timeout: Duration::from_secs(timeout),
            quorum_grace: Duration::from_secs(grace),
        });
        Ok(())
    }

    fn cman(
        &mut self,
        node: Option<Node<'a, 'input>>,
        root: Node<'a, 'input>,
        conf: &mut Conf,
    ) -> Result<(), ConfError> {
        let sum: u32 = conf.nodes.iter().map(|node| node.votes).sum();
        let at = node.unwrap_or(root);
        if sum == 0 {
            return Err(self.node_error(at, "no node has a vote"));
        }
        let Some(node) = node else { return Ok(()) };
        self.unknown_attributes(node, &attributes_of(node));
        if let Some(port) = self.number(node, "port", "a TCP port", |port| *port > 0)? {
            conf.port = port;
        }
        conf.keyfile = keyfile(node);
        conf.two_node = self.number(node, "two_node", "0 or 1", |flag: &u8| *flag <= 1)? == Some(1);
        let expected: Option<u32> = self.number(node, "expected_votes", "a number above 0", |votes| *votes > 0)?;
        if conf.two_node {
            if conf.nodes.len() != 2 || sum != 2 {
                let what = format!(
                    "two_node=\"1\" with {} nodes and {sum} votes: it needs two nodes with one vote each",
                    conf.nodes.len()
                );
                return Err(self.node_error(node, what));
            }
            if expected != Some(1) {
                return Err(self.node_error(node, "two_node=\"1\" needs expected_votes=\"1\" beside it"));
            }
        } else if let Some(expected) = expected
            && expected != sum
            // With a quorum disk, `expected_votes` includes the disk's votes. This program ignores such a disk, so the
            // number may differ from the sum of the nodes' votes there.
            && !node.parent_element().is_some_and(|root| root.children().any(|child| child.has_tag_name("quorumd")))
        {
            let what = format!("expected_votes=\"{expected}\", but the nodes have {sum} votes");
            if expected > sum {
                return Err(self.node_error(node, what));
            }
            // An `expected_votes` that is too low is only a warning: cman also raised it to the sum of the votes.
            self.warn(node.range().start, format!("{what}: a majority of {sum} is needed"));
        }

        for child in node.children().filter(Node::is_element) {
            if !["multicast", "altmulticast"].contains(&child.tag_name().name()) {
                self.warn(child.range().start, format!("<{}> is unknown and ignored", child.tag_name().name()));
            }
        }
        Ok(())
    }

    fn clusternodes(
        &mut self,
        list: Node<'a, 'input>,
        conf: &mut Conf,
        devices: &BTreeMap<&'a str, Node<'a, 'input>>,
    ) -> Result<(), ConfError> {
        let mut with_id = 0;
        for node in list.children().filter(Node::is_element) {
            if node.tag_name().name() != "clusternode" {
                self.warn(node.range().start, format!("<{}> is unknown and ignored", node.tag_name().name()));
                continue;
            }
            self.unknown_attributes(node, &attributes_of(node));
            let name = self.required(node, "name")?;
            if name.len() > 253 || !name.chars().all(|c| c.is_ascii_graphic()) {
                return Err(self.node_error(node, format!("`{name}' is not a host name or address")));
            }
            let fits = |id: &u64| (1..=u64::from(u32::MAX)).contains(id);
            let id = self.number(node, "nodeid", "a number above 0", fits)?;
            with_id += usize::from(id.is_some());
            let wanted = "0 or 1: a node has one vote at most";
            let votes = self.number(node, "votes", wanted, |votes| *votes <= 1)?.unwrap_or(1);
            let id = NodeId(id.unwrap_or(conf.nodes.len() as u64 + 1));
            if let Some(other) = conf.nodes.iter().find(|other| other.name == name) {
                return Err(self.node_error(node, format!("a second clusternode `{}'", other.name)));
            }
            if let Some(other) = conf.nodes.iter().find(|other| other.id == id) {
                return Err(self.node_error(node, format!("`{name}' has the nodeid {id} of `{}'", other.name)));
            }
            let witness = self.number(node, "witness", "0 or 1", |flag: &u8| *flag <= 1)? == Some(1);
            let altnet = self.number(node, "altnet", "0 or 1", |flag: &u8| *flag <= 1)? == Some(1);
            let mut known = ClusterNode { votes, witness, ..ClusterNode::plain(id, name) };
            self.clusternode(node, devices, &mut known)?;
            // `check` refuses the other cases. A stored configuration may have them all the same.
            known.altnet = altnet && witness && known.altname.is_none();
            conf.nodes.push(known);
            if conf.nodes.len() > MAX_NODES {
                return Err(self.node_error(node, format!("more than {MAX_NODES} nodes")));
            }
        }

        if conf.nodes.is_empty() {
            return Err(self.node_error(list, "<clusternodes> has no clusternode"));
        }
        if with_id != 0 && with_id != conf.nodes.len() {
            return Err(self.node_error(list, "some nodes have a nodeid and some have none"));
        }
        conf.nodes.sort_by_key(|node| node.id);
        Ok(())
    }

    /// Reads the children of a `clusternode`: altname, fence methods and unfence devices.
    fn clusternode(
        &mut self,
        node: Node<'a, 'input>,
        devices: &BTreeMap<&'a str, Node<'a, 'input>>,
        known: &mut ClusterNode,
    ) -> Result<(), ConfError> {
        let mut methods = Vec::new();
        for child in node.children().filter(Node::is_element) {
            match child.tag_name().name() {
                "fence" => {
                    for method in child.children().filter(|child| child.has_tag_name("method")) {
                        let name = self.required(method, "name")?.to_owned();
                        known.proofs.extend(proof_of(method, &name));
                        known.methods.push(Method { name, devices: self.devices(method, devices)? });
                        methods.push(method);
                    }
                    for method in child.children().filter(|child| child.has_tag_name("unproven")) {
                        let name = self.required(method, "name")?.to_owned();
                        known.unproven.push(Method { name, devices: self.devices(method, devices)? });
                    }
                }
                "unfence" => known.unfence = self.devices(child, devices)?,
                "altname" => {
                    self.unknown_attributes(child, &["name", "port", "mcast"]);
                    known.altname = Some(self.required(child, "name")?.to_owned());
                }
                tag => self.warn(child.range().start, format!("<{tag}> is unknown and ignored")),
            }
        }

        let agents = |devices: &[Device]| devices.iter().map(|device| device.agent.clone()).collect::<Vec<_>>();
        let unfence = agents(&known.unfence);
        for (element, method) in methods.into_iter().zip(&known.methods) {
            if let Some(why) = leaves_running(&agents(&method.devices), &unfence) {
                return Err(self.node_error(element, format!("method `{}' of {}: {why}", method.name, known.name)));
            }
        }
        Ok(())
    }

    /// The devices of a method. Each also gets the attributes of its `fencedevice`.
    fn devices(
        &mut self,
        method: Node<'a, 'input>,
        devices: &BTreeMap<&'a str, Node<'a, 'input>>,
    ) -> Result<Vec<Device>, ConfError> {
        let mut found = Vec::new();
        for device in method.children().filter(|child| child.has_tag_name("device")) {
            let name = self.required(device, "name")?;
            let Some(fencedevice) = devices.get(name) else {
                return Err(self.node_error(device, format!("fence device `{name}' is not among the <fencedevices>")));
            };
            let agent = agent_name(self.required(*fencedevice, "agent")?);
            if !agent.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte)) {
                return Err(self.node_error(
                    *fencedevice,
                    format!("agent `{agent}' is not the name of a program in /usr/sbin or /usr/bin"),
                ));
            }
            let mut attributes: Vec<(String, String)> = Vec::new();
            for attribute in fencedevice.attributes().chain(device.attributes()) {
                if ["name", "agent"].contains(&attribute.name()) {
                    continue;
                }
                if attribute.value().chars().any(char::is_control) {
                    let what = format!("{} of fence device `{name}' has control characters", attribute.name());
                    return Err(self.error(attribute.range().start, what));
                }
                attributes.retain(|(name, _)| name != attribute.name());
                attributes.push((attribute.name().into(), attribute.value().into()));
            }
            found.push(Device { name: name.into(), agent: agent.into(), attributes });
        }
        Ok(found)
    }
}

fn proof_of(method: Node<'_, '_>, name: &str) -> Option<Proof> {
    let proof = method.children().find(|child| child.has_tag_name("proof"))?;
    Some(Proof {
        method: name.into(),
        fingerprint: proof.attribute("fingerprint").map(str::to_owned),
        is_required: proof.attribute("required") == Some("1"),
    })
}

/// The key file that <cman> names.
pub(crate) fn keyfile(cman: Node<'_, '_>) -> Option<PathBuf> {
    cman.attribute("keyfile").filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// The `fencedevice`s by name. If two have the same name, the last one counts.
pub(crate) fn fence_devices<'a, 'input>(root: Node<'a, 'input>) -> BTreeMap<&'a str, Node<'a, 'input>> {
    let devices = root.descendants().filter(|node| node.has_tag_name("fencedevice"));
    let mut by_name = BTreeMap::new();
    for device in devices {
        if let Some(name) = device.attribute("name") {
            by_name.insert(name, device);
        }
    }
    by_name
}

/// The names of the attributes that the schema has for this element.
fn attributes_of(node: Node<'_, '_>) -> Vec<&'static str> {
    let attributes = schema::element(node.tag_name().name()).into_iter().flat_map(|element| element.attributes);
    attributes.map(|(name, _)| *name).collect()
}
