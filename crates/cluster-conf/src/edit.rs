//! Edits the text of cluster.conf in place. All other parts, such as comments, stay as their author wrote them.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, ensure};
use blake2::{Blake2s256, Digest};
use roxmltree::{Document, Node};

use crate::{ConfError, NodeId, grace_of_pair};

/// The attributes of `<cman>` that make two nodes a pair, in which one may go on alone.
const PAIR: &str = "two_node=\"1\" expected_votes=\"1\"";

/// A hash of the text, in hexadecimal. Nodes compare it to see whether they have the same text.
#[must_use]
pub fn hash(text: &str) -> String {
    Blake2s256::digest(text).iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}

/// Removes the node `id` from `text` and increments the version. Also removes `two_node` and `expected_votes`, because
/// their values were right only with that node. Two nodes that are left become a pair, if they can be one. Their
/// watchdog then gets a `quorum_grace` that is long enough for one to fence the other.
///
/// # Errors
/// `text` is not a cluster.conf, has no such node, or has only that one.
pub fn without(text: &str, id: NodeId) -> anyhow::Result<String> {
    let conf = crate::Conf::parse("cluster.conf", text)?;
    let raised = with_grace_of_at_least(text, grace_of_pair(conf.fence_daemon.post_fail_delay))?;
    let is_pair = crate::Conf::parse("cluster.conf", &raised)?.leaves_a_pair(id);
    let text = if is_pair { &raised } else { text };

    let document = Document::parse(text)?;
    let root = document.root_element();
    let list = root.children().find(|node| node.has_tag_name("clusternodes")).context("<clusternodes> is missing")?;
    let nodes: Vec<Node<'_, '_>> = list.children().filter(|node| node.has_tag_name("clusternode")).collect();
    ensure!(nodes.len() > 1, "the only node cannot be removed");
    let has_id = |node: &&Node<'_, '_>| node.attribute("nodeid").is_some_and(|text| text.parse() == Ok(id.0));
    let node = nodes.iter().find(has_id).context("cluster.conf has no <clusternode> with this node's nodeid")?;
    let version = root.attribute_node("config_version").context("config_version is missing")?;
    let next: u32 = version.value().parse().context("config_version")?;
    let next = next.checked_add(1).context("config_version is the highest possible, and cannot be raised")?;

    let mut edits: Vec<(Range<usize>, String)> =
        vec![(version.range(), format!("config_version=\"{next}\"")), (with_indent(text, node.range()), String::new())];
    for cman in root.children().filter(|node| node.has_tag_name("cman")) {
        for attribute in cman.attributes().filter(|at| ["two_node", "expected_votes"].contains(&at.name())) {
            edits.push((with_indent(text, attribute.range()), String::new()));
        }
    }
    if is_pair {
        edits.push(match root.children().find(|node| node.has_tag_name("cman")) {
            Some(cman) => {
                let tag = &text[cman.range()];
                let at = cman.range().start + tag.find([' ', '\t', '\r', '\n', '/', '>']).unwrap_or(0);
                (at..at, format!(" {PAIR}"))
            }
            None => {
                let indent = with_indent(text, list.range()).start..list.range().start;
                (indent.start..indent.start, format!("{}<cman {PAIR}/>", &text[indent]))
            }
        });
    }
    Ok(apply_edits(text, edits))
}

/// Replaces each range of `text`. The ranges must not overlap.
pub(crate) fn apply_edits(text: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    // The last edit comes first, so that the other ranges stay valid.
    edits.sort_by_key(|(range, _)| std::cmp::Reverse((range.start, range.end)));
    let mut text = text.to_owned();
    for (range, new) in edits {
        text.replace_range(range, &new);
    }
    text
}

/// Raises `quorum_grace`, if there is a watchdog and its grace is shorter.
///
/// # Errors
/// `text` is not a cluster.conf.
pub fn with_grace_of_at_least(text: &str, grace: Duration) -> anyhow::Result<String> {
    let is_short = crate::Conf::parse("cluster.conf", text)?.watchdog.is_some_and(|it| it.quorum_grace < grace);
    let document = Document::parse(text)?;
    let mut raised = text.to_owned();
    let watchdog = document.root_element().children().find(|node| node.has_tag_name("watchdog"));
    if is_short && let Some(watchdog) = watchdog {
        let after_tag = watchdog.range().start + "<watchdog".len();
        match watchdog.attribute_node("quorum_grace") {
            Some(former) => raised.replace_range(former.range_value(), &grace.as_secs().to_string()),
            None => raised.insert_str(after_tag, &format!(" quorum_grace=\"{}\"", grace.as_secs())),
        }
    }
    Ok(raised)
}

/// Extends `range`, which is about to be removed, by the indent and line end before it, so that no empty line is left.
pub(crate) fn with_indent(text: &str, range: Range<usize>) -> Range<usize> {
    let before = text[..range.start].trim_end_matches([' ', '\t']);
    let without_line_end = before.strip_suffix("\r\n").or_else(|| before.strip_suffix('\n')).unwrap_or(before);
    without_line_end.len()..range.end
}

/// Replaces the `config_version` in `text`, and no other byte.
///
/// # Errors
/// The text is not a configuration.
pub fn with_version(text: &str, version: u32) -> Result<String, ConfError> {
    crate::Conf::parse("cluster.conf", text)?;
    // `Conf::parse` above has made sure that the attribute exists.
    let value = Document::parse(text).ok().and_then(|document| {
        let root = document.root_element();
        let attribute = root.attributes().find(|attribute| attribute.name() == "config_version")?;
        Some(attribute.range_value())
    });
    let value = value.unwrap_or(0..0);
    Ok(format!("{}{version}{}", &text[..value.start], &text[value.end..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Conf;

    const TEXT: &str = r#"<?xml version="1.0"?>
<cluster name="pair" config_version="41">
  <!-- ours -->
  <cman two_node="1" expected_votes="1" port="5500"/>
  <clusternodes>
    <clusternode name="xen1" nodeid="1"><fence/></clusternode>
    <clusternode name="xen2" nodeid="2">
      <fence/>
    </clusternode>
  </clusternodes>
</cluster>
"#;

    #[test]
    fn a_node_is_removed_and_the_rest_stays_the_same() {
        let less = without(TEXT, NodeId(2)).unwrap();
        let wanted = r#"<?xml version="1.0"?>
<cluster name="pair" config_version="42">
  <!-- ours -->
  <cman port="5500"/>
  <clusternodes>
    <clusternode name="xen1" nodeid="1"><fence/></clusternode>
  </clusternodes>
</cluster>
"#;
        assert_eq!(less, wanted);
        let conf = Conf::parse("x", &less).unwrap();
        assert_eq!((conf.version, conf.voters(), conf.two_node), (42, vec![NodeId(1)], false));
        assert!(without(TEXT, NodeId(3)).is_err());
        assert_eq!(without(&less, NodeId(1)).unwrap_err().to_string(), "the only node cannot be removed");
        assert!(without("<cluster", NodeId(1)).is_err());
    }

    /// Removes the last of three nodes. `first` goes into the element of the first node, and `each` into all.
    fn three_less_one(head: &str, first: &str, each: &str) -> (bool, Option<String>) {
        let node = |id, more| format!("<clusternode name='n{id}' nodeid='{id}' {more}>{each}</clusternode>");
        let nodes = [node(1, first), node(2, ""), node(3, "")].concat();
        let text = format!(
            "<cluster name='c' config_version='1'>{head}\n <clusternodes>{nodes}</clusternodes>\
             <fencedevices><fencedevice name='d' agent='fence_x'/></fencedevices></cluster>"
        );
        let less = Conf::parse("x", &without(&text, NodeId(3)).unwrap()).unwrap();
        let grace = |conf: &Conf| conf.watchdog.as_ref().map(|watchdog| watchdog.quorum_grace.as_secs());
        let before = grace(&Conf::parse("x", &text).unwrap());
        assert_eq!(grace(&less), before.map(|grace| if less.two_node { grace.max(15) } else { grace }));
        (less.two_node, Conf::parse("x", &text).unwrap().refuse_two_voters(&less))
    }

    #[test]
    fn the_last_two_nodes_become_a_pair_or_are_refused_if_a_watchdog_would_reset_them() {
        let device = "<fence><method name='m'><device name='d'/></method></fence>";
        let dog = |grace| format!("<watchdog device='/dev/watchdog' timeout='10' quorum_grace='{grace}'/>");
        for head in ["", "<cman/>", "<cman expected_votes='3'/>", "<cman\nport='5500' expected_votes='3'></cman>"] {
            assert_eq!(three_less_one(head, "", ""), (true, None), "{head}");
        }
        // A pair has the grace that it needs, or it would not be one.
        for head in [dog(15), dog(5), dog(40), "<watchdog\n/>".into()] {
            assert_eq!(three_less_one(&head, "", device), (true, None), "{head}");
        }
        assert_eq!(three_less_one("", "witness='1'", ""), (false, None));
        for (grace, first, each) in [(15, "", ""), (5, "", ""), (15, "witness='1'", device)] {
            let (is_pair, refusal) = three_less_one(&dog(grace), first, each);
            assert!(!is_pair && refusal.unwrap().contains("first add another vote"), "{grace} {first} {each}");
        }
    }

    #[test]
    fn hashes_differ_with_the_text() {
        assert_eq!(hash(TEXT), hash(TEXT));
        assert_eq!(hash(TEXT).len(), 32);
        assert_ne!(hash(TEXT), hash(&TEXT[1..]));
    }

    #[test]
    fn only_the_bytes_of_the_version_change() {
        let text = "<!-- config_version=\"9\" -->\n<cluster name='a'\n config_version = '12' >\r\n  \
                    <clusternodes><clusternode name=\"n1\" nodeid=\"1\"/><!-- größe --></clusternodes></cluster>\n\n";
        let changed = with_version(text, 13).unwrap();
        assert_eq!(changed, text.replace("'12'", "'13'"));
        assert_eq!(Conf::parse("f", &changed).unwrap().version, 13);
        assert_eq!(with_version(&changed, 12).unwrap(), text);
        assert!(with_version("<cluster/>", 1).is_err());
    }
}
