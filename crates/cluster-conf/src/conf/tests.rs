use super::*;

/// A two-node file with manual fencing in the style of 2005, without node ids.
const RHCS4: &str = r#"<?xml version="1.0"?>
<cluster name="xenpair" config_version="3">
  <cman two_node="1" expected_votes="1"/>
  <clusternodes>
    <clusternode name="xen1" votes="1">
      <fence><method name="single"><device name="human" ipaddr="xen1"/></method></fence>
    </clusternode>
    <clusternode name="xen2" votes="1">
      <fence><method name="single"><device name="human" ipaddr="xen2"/></method></fence>
    </clusternode>
  </clusternodes>
  <fencedevices>
    <fencedevice name="human" agent="fence_manual"/>
  </fencedevices>
</cluster>
"#;

/// A file with node ids and an empty <fence/>, as later versions of cman have it.
const CLUSTER3: &str = r#"<cluster name="trio" config_version="1">
  <totem token="5000"/>
  <cman port="6000" keyfile="/etc/k"/>
  <clusternodes>
    <clusternode name="10.0.0.3" nodeid="3"><fence/></clusternode>
    <clusternode name="10.0.0.1" nodeid="1"><fence/></clusternode>
    <clusternode name="10.0.0.2" nodeid="2"><fence/></clusternode>
  </clusternodes>
</cluster>
"#;

fn parse(text: &str) -> Result<Conf, String> {
    Conf::parse("cluster.conf", text).map_err(|error| error.to_string())
}

#[test]
fn old_and_new_files_are_read() {
    let conf = parse(RHCS4).unwrap();
    assert_eq!((conf.name.as_str(), conf.version, conf.two_node), ("xenpair", 3, true));
    let ids: Vec<_> = conf.nodes.iter().map(|node| (node.id.0, node.name.as_str(), node.votes)).collect();
    assert_eq!(ids, [(1, "xen1", 1), (2, "xen2", 1)]);
    assert_eq!((conf.port, conf.token, conf.warnings), (5405, Duration::from_secs(1), vec![]));
    let conf = parse(CLUSTER3).unwrap();
    assert_eq!(conf.voters(), [1, 2, 3].map(NodeId));
    assert_eq!((conf.port, conf.token.as_millis(), conf.keyfile), (6000, 5000, Some("/etc/k".into())));
}

#[test]
fn an_error_has_its_position() {
    let cases = [
        (RHCS4.replace("expected_votes=\"1\"", ""), "3:3: two_node=\"1\" needs expected_votes=\"1\" beside it"),
        (RHCS4.replace("name=\"xen2\"", "name=\"xen1\""), "8:5: a second clusternode `xen1'"),
        (
            RHCS4.replace("xen2\" votes=\"1\"", "xen2\" votes=\"2\""),
            "8:30: votes=`2' of <clusternode> is not 0 or 1: a node has one vote at most",
        ),
        (
            RHCS4.replace("fencedevice name=\"human\"", "fencedevice name=\"h\""),
            "6:36: fence device `human' is not among the <fencedevices>",
        ),
        (
            RHCS4.replace("name=\"xenpair\"", "name=\"sixteen-letters!\""),
            "2:1: cluster name `sixteen-letters!' is not 1 to 15 printable characters without / : and quotes",
        ),
        (
            RHCS4.replace("<cman two_node=\"1\" expected_votes=\"1\"/>", "<cman expected_votes=\"3\"/>"),
            "3:3: expected_votes=\"3\", but the nodes have 2 votes",
        ),
        (CLUSTER3.replace("nodeid=\"3\"", "nodeid=\"1\""), "6:5: `10.0.0.1' has the nodeid 1 of `10.0.0.3'"),
        (CLUSTER3.replace(" nodeid=\"2\"", ""), "7:5: `10.0.0.2' has the nodeid 3 of `10.0.0.3'"),
        (CLUSTER3.replace(" nodeid=\"3\"", ""), "7:5: `10.0.0.2' has the nodeid 2"),
        (
            CLUSTER3.replace("port=\"6000\"", "two_node=\"1\" expected_votes=\"1\""),
            "3:3: two_node=\"1\" with 3 nodes and 3 votes: it needs two nodes with one vote each",
        ),
        (
            CLUSTER3.replace("token=\"5000\"", "token=\"soon\""),
            "2:10: token=`soon' of <totem> is not 100 to 60000 milliseconds",
        ),
        ("<cluster name=\"a\" config_version=\"1\"/>".into(), "1:1: <clusternodes> is missing"),
        ("<html/>".into(), "1:1: <html> where <cluster> was expected"),
    ];
    for (text, wanted) in cases {
        match parse(&text) {
            Ok(conf) => panic!("{conf:?} instead of {wanted}"),
            Err(got) if wanted.ends_with("nodeid 2") => assert!(got.contains("node"), "{got}"),
            Err(got) => assert_eq!(got, format!("cluster.conf:{wanted}")),
        }
    }
}

#[test]
fn a_file_that_ends_early_is_reported_as_such() {
    let ends_at = |text: &str, at: &str| {
        let wanted = format!("cluster.conf:{at}: the file ends before <cluster> is complete: is a part of it missing?");
        assert_eq!(parse(text).unwrap_err(), wanted, "{text:?}");
    };
    ends_at("", "1:1");
    ends_at("\n\n", "3:1");
    ends_at("<?xml version=\"1.0\"?>\n", "2:1");
    ends_at("<!-- the cluster of büro 3 -->", "1:31");
    ends_at("<!-- not closed", "1:16");
    ends_at("<cluster name=\"trio\"", "1:21");
    ends_at("<cluster name=\"tr", "1:18");
    ends_at("<cluster name=\"trio\" config_version=\"1\">\n  <totem", "2:9");
    // A truncated file is reported as truncated, wherever it was cut.
    let whole = CLUSTER3.trim_end();
    for length in 0..whole.len() {
        let error = parse(&whole[..length]).unwrap_err();
        assert!(error.contains("the file ends before"), "{length}: {error}");
    }
}

#[test]
fn unknown_names_are_ignored_with_a_warning() {
    let text = CLUSTER3.replace("<totem", "<telepathy/><totem colour=\"red\"");
    let conf = parse(&text).unwrap();
    let wanted = [
        "cluster.conf:2:3: <telepathy> is unknown and ignored",
        "cluster.conf:2:22: `colour' of <totem> is unknown and ignored",
    ];
    assert_eq!(conf.warnings.iter().map(ToString::to_string).collect::<Vec<_>>(), wanted);
}

#[test]
fn entities_and_document_types_are_refused() {
    let text = "<!DOCTYPE c [<!ENTITY a \"aaaa\">]><cluster name=\"&a;\" config_version=\"1\"/>";
    assert!(parse(text).is_err());
}

#[test]
fn a_file_cut_at_any_length_is_an_error() {
    for length in 0..RHCS4.trim_end().len() {
        assert!(parse(&RHCS4[..length]).is_err(), "{length} bytes");
    }
}

#[test]
fn a_host_finds_itself_by_its_short_or_full_name() {
    let conf = parse(&RHCS4.replace("name=\"xen1\"", "name=\"xen1.san\"")).unwrap();
    assert_eq!(conf.find("xen1.san").unwrap().id, NodeId(1));
    assert_eq!(conf.find("xen1.example.org").unwrap().id, NodeId(1));
    assert_eq!(conf.find("xen1").unwrap().id, NodeId(1));
    assert_eq!(conf.find("xen2.example.org").unwrap().id, NodeId(2));
    assert!(conf.find("xen3").is_err());
    // Only names have a short form: `10` does not stand for the address 10.0.0.1.
    assert!(parse(CLUSTER3).unwrap().find("10.1.2.3").is_err());
}

#[test]
fn a_node_has_an_address_on_each_network() {
    let conf = parse(&CLUSTER3.replace("10.0.0.2", "0:0::1")).unwrap();
    let addresses =
        |node: &ClusterNode| node.resolve(conf.port).unwrap().map(|found| found.first().map(|at| at.to_string()));
    let first: Vec<_> = conf.nodes.iter().map(|node| addresses(node)[0].clone().unwrap()).collect();
    assert_eq!(first, ["10.0.0.1:6000", "[::1]:6000", "10.0.0.3:6000"]);
    let mut node = ClusterNode::plain(NodeId(1), "127.0.0.1");
    assert_eq!(addresses(&node)[1], None);
    node.altname = Some("nobody.invalid".into());
    let error = format!("{:#}", node.resolve(1).unwrap_err());
    assert!(error.starts_with("node 127.0.0.1: altname nobody.invalid: "), "{error}");
}

#[test]
fn expected_votes_may_include_those_of_a_quorum_disk() {
    let text = RHCS4
        .replace("<cman two_node=\"1\" expected_votes=\"1\"/>", "<cman expected_votes=\"3\"/><quorumd votes=\"1\"/>");
    let conf = Conf::parse("c", &text).unwrap();
    let is_told = |warning: &ConfError| warning.what.contains("a quorum disk is not used");
    assert!(conf.warnings.iter().any(is_told), "{:?}", conf.warnings);
}

#[test]
fn what_cman_took_is_taken() {
    let twice = "<fence_daemon post_join_delay='7'/><fence_daemon post_join_delay='9' clean_start='1'/><clusternodes>";
    let conf = Conf::parse("c", &RHCS4.replace("<clusternodes>", twice)).unwrap();
    let daemon = &conf.fence_daemon;
    assert_eq!((daemon.post_join_delay, daemon.clean_start), (Some(Duration::from_secs(7)), true));
    let few = Conf::parse("c", &CLUSTER3.replace("port=\"6000\"", "expected_votes='1'")).unwrap();
    assert!(few.warnings.iter().any(|warning| warning.what.ends_with("a majority of 3 is needed")));
    let conf = Conf::parse("c", &RHCS4.replace("agent=\"", "agent=\"/sbin/")).unwrap();
    assert_eq!(conf.nodes[0].methods[0].devices[0].agent, "fence_manual");
    assert!(Conf::parse("c", &RHCS4.replace("agent=\"", "agent=\"/tmp/")).is_err());
    assert_eq!(conf.find("XEN2.example.org").unwrap().name, "xen2");
}
