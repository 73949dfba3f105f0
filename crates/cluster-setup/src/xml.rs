//! Adds elements to the text of cluster.conf. The rest, with its comments, stays as its author wrote it.

mod succession;

use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_conf::bound::grace_of_pair;
use cluster_conf::proof::with_unproven;
use cluster_conf::{Conf, Method};
use roxmltree::{Document, Node};

/// The link that `host.sh` makes for the device of `xen_wdt`.
pub const WATCHDOG: &str = "/dev/watchdog-xen";
/// How long a new cluster waits before it cuts the power of a lost host. A NIC with 10GBASE-T may need most of that to
/// negotiate its link again.
const POST_FAIL_DELAY: Duration = Duration::from_secs(10);
const LAST_ID: &str = "<!-- cluster-setup has given out the ids up to ";

/// The way from the root to an element: tags, each with the value of its attribute `name`, if that matters.
type Path<'a> = &'a [(&'a str, Option<&'a str>)];

/// The text of a cluster.conf.
#[derive(Debug, Clone)]
pub struct Xml(pub String);

impl Xml {
    pub fn new(cluster: &str) -> Self {
        let daemon = format!("<fence_daemon post_fail_delay=\"{}\"/>", POST_FAIL_DELAY.as_secs());
        Self(format!("<cluster name=\"{cluster}\" config_version=\"1\">\n  {daemon}\n  <clusternodes/>\n</cluster>\n"))
    }

    /// The highest id that a node has had, and its place in `text`. A comment keeps that id, because a retired host may still
    /// use the addresses that follow from it.
    pub fn last_id(text: &str) -> Option<(u64, Range<usize>)> {
        let start = text.find(LAST_ID)? + LAST_ID.len();
        let end = start + text[start..].find(' ')?;
        let id = text[start..end].parse().ok()?;
        Some((id, start..end))
    }

    fn note_id(&mut self, id: u64) -> Result<()> {
        if let Some((last, range)) = Self::last_id(&self.0) {
            self.0.replace_range(range, &last.max(id).to_string());
        } else if let Some(start) = self.read_element(&[("clusternodes", None)], |nodes| nodes.range().start)? {
            self.0.insert_str(start, &format!("{LAST_ID}{id} -->\n  "));
        }
        Ok(())
    }

    /// Also removes `two_node` and `expected_votes`, which were right only without that node.
    pub fn add_node(&mut self, name: &str, id: u64, is_witness: bool, altname: Option<Ipv4Addr>) -> Result<()> {
        self.note_id(id)?;
        let id = id.to_string();
        // Either all nodes have an id or none has.
        let first = [("clusternodes", None), ("clusternode", None)];
        let has_ids = self.read_element(&first, |node| node.has_attribute("nodeid"))?.unwrap_or(true);
        let mut attributes = Vec::new();
        if has_ids {
            attributes.push(("nodeid", id.as_str()));
        }
        if is_witness {
            attributes.push(("witness", "1"));
        }
        let node = [("clusternodes", None), ("clusternode", Some(name))];
        self.set(&node, &attributes)?;
        if let Some(altname) = altname {
            self.set_altname(name, altname)?;
        }
        self.remove_attribute(&[("cman", None)], "two_node")?;
        self.remove_attribute(&[("cman", None)], "expected_votes")
    }

    pub fn set_altname(&mut self, node: &str, altname: Ipv4Addr) -> Result<()> {
        self.ensure(
            &[("clusternodes", None), ("clusternode", Some(node)), ("altname", Some(&altname.to_string()))],
            &[],
        )
    }

    fn remove(&mut self, path: Path<'_>) -> Result<()> {
        if let Some(range) = self.read_element(path, |element| element.range())? {
            self.0.replace_range(self.with_blanks(range), "");
        }
        Ok(())
    }

    fn attribute_range(&self, path: Path<'_>, name: &str) -> Result<Option<Range<usize>>> {
        let range = self.read_element(path, |element| Some(element.attribute_node(name)?.range()))?;
        Ok(range.flatten())
    }

    fn remove_attribute(&mut self, path: Path<'_>, name: &str) -> Result<()> {
        if let Some(range) = self.attribute_range(path, name)? {
            self.0.replace_range(self.with_blanks(range), "");
        }
        Ok(())
    }

    /// Says whether the node is a witness on the second network.
    pub fn set_altnet(&mut self, name: &str, is_altnet: bool) -> Result<()> {
        let node = [("clusternodes", None), ("clusternode", Some(name))];
        self.remove_attribute(&node, "altnet")?;
        if let Some(range) = self.attribute_range(&node, "witness")?
            && is_altnet
        {
            self.0.insert_str(range.end, " altnet=\"1\"");
        }
        Ok(())
    }

    pub fn make_pair(&mut self) -> Result<()> {
        // A cluster that was made by hand may have its port and its key here.
        let cman = [("cman", None)];
        self.ensure(&cman, &[])?;
        let start =
            self.read_element(&cman, |cman| cman.range().start)?.context("cannot find <cman> in cluster.conf")?;
        self.0.insert_str(start + "<cman".len(), " two_node=\"1\" expected_votes=\"1\"");
        Ok(())
    }

    /// A starting cluster must wait for its hosts longer than the grace, also when that is raised for a pair.
    pub fn add_watchdog(&mut self, timeout: u64, grace: Duration, post_fail_delay: Duration) -> Result<()> {
        let longest = grace_of_pair(post_fail_delay).as_secs();
        let timeout = timeout.to_string();
        let grace = grace.as_secs().to_string();
        self.set(&[("watchdog", None)], &[("device", WATCHDOG), ("timeout", &timeout), ("quorum_grace", &grace)])?;
        let daemon = [("fence_daemon", None)];
        self.ensure(&daemon, &[])?;
        let place = |node: Node<'_, '_>| (!node.has_attribute("post_join_delay")).then(|| node.range().start);
        if let Some(start) = self.read_element(&daemon, place)?.flatten() {
            self.0.insert_str(start + "<fence_daemon".len(), &format!(" post_join_delay=\"{}\"", longest + 5));
        }
        Ok(())
    }

    /// Gives the node a method with this device, after its other methods, which waits for its trial. A device of the same
    /// name is replaced, and its method goes on counting only if it still switches the same machine.
    pub fn set_device(&mut self, node: &str, name: &str, attributes: &[(&str, &str)]) -> Result<()> {
        let former = self.counting_method(node, name)?;
        self.set(&[("fencedevices", None), ("fencedevice", Some(name))], attributes)?;
        let present = self.counting_method(node, name)?;
        if let Some(former) = former
            && let Some(present) = present
        {
            if present.fingerprint() != former.fingerprint() {
                self.0 = with_unproven(&self.0, node, &present)?;
            }
            return Ok(());
        }
        let node = Some(node);
        let name = Some(name);
        self.ensure(
            &[("clusternodes", None), ("clusternode", node), ("fence", None), ("unproven", name), ("device", name)],
            &[],
        )
    }

    /// The node's method with this device, if fencing uses that method. One that waits for its trial does not count.
    fn counting_method(&self, node: &str, device: &str) -> Result<Option<Method>> {
        let conf = Conf::parse("the new cluster.conf", &self.0)?;
        let mut methods = conf.nodes.into_iter().filter(|it| it.name == node).flat_map(|it| it.methods);
        Ok(methods.find(|method| method.devices.iter().any(|it| it.name == device)))
    }

    /// Applies `read` to the element. `None`: there is no such element.
    fn read_element<T>(&self, path: Path<'_>, read: impl FnOnce(Node<'_, '_>) -> T) -> Result<Option<T>> {
        let document = Document::parse(&self.0).context("cannot parse the new cluster.conf")?;
        let found = path.iter().try_fold(document.root_element(), |parent, (tag, name)| {
            parent
                .children()
                .find(|child| child.has_tag_name(*tag) && (name.is_none() || child.attribute("name") == *name))
        });
        Ok(found.map(read))
    }

    /// Adds the element, unless it exists.
    fn ensure(&mut self, path: Path<'_>, attributes: &[(&str, &str)]) -> Result<()> {
        if self.read_element(path, |_| ())?.is_some() { Ok(()) } else { self.set(path, attributes) }
    }

    /// Adds the element with its parents, or replaces it.
    fn set(&mut self, path: Path<'_>, attributes: &[(&str, &str)]) -> Result<()> {
        let ((tag, name), parent) = path.split_last().context("cannot replace the root element of cluster.conf")?;
        let attributes = name.map(|name| ("name", name)).into_iter().chain(attributes.iter().copied());
        let attributes: String = attributes.map(|(name, value)| format!(" {name}=\"{}\"", escaped(value))).collect();
        let element = format!("<{tag}{attributes}/>");
        if let Some(range) = self.read_element(path, |old| old.range())? {
            self.0.replace_range(range, &element);
            return Ok(());
        }

        self.ensure(parent, &[])?;
        let found = self.read_element(parent, |parent| (parent.range().end, parent.tag_name().name().to_owned()))?;
        let (end, parent_tag) = found.with_context(|| format!("cannot find where <{tag}> belongs in cluster.conf"))?;
        let (close, open) = match self.0[..end].strip_suffix("/>") {
            Some(before) => (before.len(), ">"),
            None => (self.0[..end].rfind('<').unwrap_or(end), ""),
        };
        let indent = "  ".repeat(parent.len());
        let new = format!("{open}\n{indent}  {element}\n{indent}</{parent_tag}>");
        self.0.replace_range(self.with_blanks(close..end), &new);
        Ok(())
    }

    /// Extends the range over the white space before it.
    fn with_blanks(&self, range: Range<usize>) -> Range<usize> {
        self.0[..range.start].trim_end().len()..range.end
    }
}

fn escaped(value: &str) -> String {
    value.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use cluster_conf::check::check;

    use super::*;

    const BY_HAND: &str = "<cluster name='old' config_version='7'><!-- größe -->\r\n\
        <cman two_node='1' port='5500' expected_votes='1'/>\
        <clusternodes><clusternode name='a'><fence /></clusternode ><clusternode name='b'/></clusternodes></cluster>";

    #[test]
    fn a_new_cluster_has_no_warning() {
        let mut xml = Xml::new("c");
        for id in 1..=3 {
            xml.add_node(&format!("n{id}"), id.into(), id == 3, Some(Ipv4Addr::new(192, 0, 2, id))).unwrap();
        }
        xml.add_watchdog(10, Duration::from_secs(25), POST_FAIL_DELAY).unwrap();
        assert_eq!(check(&xml.0, None).findings, []);
        let conf = Conf::parse("", &xml.0).unwrap();
        assert_eq!(
            (conf.fence_daemon.post_fail_delay.as_secs(), conf.watchdog.unwrap().quorum_grace.as_secs()),
            (10, 25)
        );
        let retired = cluster_conf::without(&xml.0, cluster_conf::NodeId(3)).unwrap();
        assert_eq!(Xml::last_id(&retired).unwrap().0, 3);
    }

    #[test]
    fn a_pair_by_hand_keeps_its_comments_settings_and_numbers() {
        let mut xml = Xml(BY_HAND.into());
        xml.add_node("c", 3, true, None).unwrap();
        let conf = Conf::parse("", &xml.0).unwrap();
        assert_eq!(
            (conf.two_node, conf.port, conf.nodes[2].name.as_str(), conf.nodes[2].witness),
            (false, 5500, "c", true)
        );
        assert!(xml.0.contains("<!-- größe -->\r\n<cman port='5500'/>"), "{}", xml.0);
    }

    #[test]
    fn a_device_keeps_counting_with_a_new_password_but_not_with_another_plug() {
        let mut xml = Xml(include_str!("../../../tests/golden/cluster/proofs.conf").into());
        for (plug, wanted) in [("1", (1, 0)), ("7", (0, 1)), ("1", (0, 1))] {
            let options = [("agent", "fence_apc"), ("plug", plug), ("ip", "192.0.2.9"), ("password", "new")];
            xml.set_device("n1", "apc-n1", &options).unwrap();
            let node = &Conf::parse("", &xml.0).unwrap().nodes[0];
            assert_eq!((node.methods.len(), node.unproven.len()), wanted, "{}", xml.0);
        }
    }

    proptest::proptest! {
        #[test]
        fn any_password_replaces_the_old_one(password in "[ -~äß]{1,40}", node in "[ab]") {
            let mut xml = Xml(BY_HAND.into());
            for password in ["old", &password] {
                xml.set_device(&node, "d", &[("agent", "fence_x"), ("password", password)]).unwrap();
            }
            let conf = Conf::parse("", &xml.0).unwrap();
            let [method] = &conf.find(&node).unwrap().unproven[..] else { panic!("{}", xml.0) };
            assert_eq!(method.devices[0].attributes, [("password".to_owned(), password)]);
        }
    }
}
