use proptest::prelude::*;

use super::*;

/// A file without errors and warnings.
const GOOD: &str = r#"<cluster name="trio" config_version="4">
  <fence_daemon post_join_delay="20"/>
  <clusternodes>
    <clusternode name="n1" nodeid="1">
      <altname name="n1b"/>
      <fence><method name="power"><device name="pdu" port="1"/></method></fence>
    </clusternode>
    <clusternode name="n2" nodeid="2">
      <altname name="n2b"/>
      <fence><method name="power"><device name="pdu" port="2"/></method></fence>
    </clusternode>
    <clusternode name="n3" nodeid="3">
      <altname name="n3b"/>
      <fence><method name="power"><device name="pdu" port="3"/></method></fence>
    </clusternode>
  </clusternodes>
  <fencedevices>
    <fencedevice name="pdu" agent="fence_apc" ipaddr="10.9.9.9" login="x" passwd="y"/>
  </fencedevices>
</cluster>
"#;

fn messages(text: &str) -> Vec<String> {
    let findings = check(text, None).findings;
    findings.iter().map(|f| format!("{}:{}: {}: {}", f.line, f.column, f.severity, f.what)).collect()
}

/// The findings about [`GOOD`] with `from` replaced by `to`.
fn messages_with(from: &str, to: &str) -> Vec<String> {
    assert!(GOOD.contains(from), "{from}");
    messages(&GOOD.replacen(from, to, 1))
}

fn assert_reported(from: &str, to: &str, wanted: &str) {
    let messages = messages_with(from, to);
    assert!(messages.iter().any(|message| message.contains(wanted)), "{wanted} in {messages:#?}");
}

#[test]
fn a_good_file_has_no_findings() {
    assert_eq!(messages(GOOD), Vec::<String>::new());
}

#[test]
fn an_agent_that_only_reports_success_is_named_once() {
    for (agent, wanted) in [
        ("/bin/true", "18:29: warning: `true' switches nothing off"),
        ("/usr/bin/echo", "18:29: warning: `echo' switches nothing off"),
        ("fence_dummy", "18:29: warning: `fence_dummy' switches nothing off"),
        ("mail-the-admin.sh", "18:29: warning: `mail-the-admin.sh' is not named fence_*"),
    ] {
        let messages = messages_with("fence_apc", agent);
        assert!(messages.len() == 1 && messages[0].starts_with(wanted), "{messages:#?}");
    }
}

#[test]
fn an_unknown_name_is_reported_with_a_suggestion() {
    let wanted =
        "2:17: warning: `post_jon_delay' of <fence_daemon> is unknown and ignored: did you mean `post_join_delay'?";
    assert_eq!(messages_with("post_join_delay", "post_jon_delay"), [wanted]);
    let wanted = "2:3: warning: <fence_deamon> is unknown in <cluster> and ignored: did you mean `fence_daemon'?";
    assert_eq!(messages_with("fence_daemon post", "fence_deamon post"), [wanted]);
    let text = "<clusternodes><cman two_node=\"0\"/>";
    let wanted = "3:17: warning: <cman> is unknown in <clusternodes> and ignored: it belongs in <cluster>";
    assert_eq!(messages_with("<clusternodes>", text), [wanted]);
}

#[test]
fn every_wrong_value_is_reported() {
    let text = GOOD.replace("post_join_delay=\"20\"", "post_join_delay=\"soon\" clean_start=\"yes\"");
    let text = text.replace("nodeid=\"3\"", "nodeid=\"x\"");
    let wanted = [
        "2:17: error: post_join_delay=`soon' of <fence_daemon> is not -1 to 3600 seconds",
        "2:40: error: clean_start=`yes' of <fence_daemon> is not 0 or 1",
        "12:28: error: nodeid=`x' of <clusternode> is not 1 to 4294967295",
    ];
    assert_eq!(messages(&text), wanted);
}

#[test]
fn an_error_of_the_daemon_is_reported_with_its_position() {
    let wanted = ["20:1: error: the file ends before <cluster> is complete: is a part of it missing?"];
    assert_eq!(messages_with("</cluster>\n", ""), wanted);
    assert_eq!(messages_with("name=\"n3\"", "name=\"n1\""), ["12:5: error: a second clusternode `n1'"]);
    assert_eq!(check("", None).count(Severity::Error), 1);
}

#[test]
fn one_plug_for_two_nodes_is_an_error() {
    let wanted = "10:43: error: plug `1' of fence device `pdu' belongs to n1 already: fencing n2 would fence n1";
    assert_eq!(messages_with("port=\"2\"", "port=\"1\""), [wanted]);
    // Two fence devices with one address are the same device.
    let text = GOOD.replace("<device name=\"pdu\" port=\"2\"", "<device name=\"other\" port=\"1\"").replace(
        "<fencedevices>",
        "<fencedevices><fencedevice name=\"other\" agent=\"fence_apc\" ipaddr=\"10.9.9.9\"/>",
    );
    assert!(messages(&text)[0].contains("fencing n2 would fence n1"), "{:?}", messages(&text));
    // Plug 1 of one switch and plug 1 of another are different plugs, although both switches have the same address.
    let switches =
        GOOD.replace("port=\"1\"", "port=\"1\" switch=\"1\"").replace("port=\"2\"", "port=\"1\" switch=\"2\"");
    assert!(!messages(&switches).iter().any(|line| line.contains("would fence")), "{:?}", messages(&switches));
    // In old files the plug is called `blade`.
    let blades = GOOD.replace("port=", "blade=");
    assert!(!messages(&blades).iter().any(|line| line.contains("no plug")), "{:?}", messages(&blades));
    let none = GOOD.replace(" port=\"1\"", "").replace(" port=\"2\"", "");
    assert!(messages(&none)[0].contains("is used for n1 too and has no plug"), "{:?}", messages(&none));
    let by_name = none.replace(" port=\"3\"", "").replace("fence_apc", "fence_kdump");
    assert_eq!(messages(&by_name), Vec::<String>::new());
}

#[test]
fn a_device_that_fences_another_node_or_fails_with_its_own_is_an_error() {
    assert_reported(
        "port=\"2\"",
        "port=\"2\" nodename=\"n3\"",
        "10:63: error: fence device `pdu' of n2 has nodename=\"n3\": it would fence n3",
    );
    assert_reported(
        "port=\"2\"",
        "port=\"2\" ipaddr=\"n2b\"",
        "error: fence device `pdu' of n2 is at n2b, which is n2 itself",
    );
    assert_eq!(messages_with("port=\"2\"", "port=\"2\" nodename=\"n2\""), Vec::<String>::new());
}

#[test]
fn a_mask_or_a_person_alone_is_not_enough() {
    let text = GOOD.replace("fence_apc", "fence_aoemask");
    assert_eq!(messages(&text).len(), 3);
    assert!(
        messages(&text)[0]
            .contains("error: method `power' of n1: fence_aoemask alone leaves the node and its domains running"),
        "{:?}",
        messages(&text)
    );
    let text = GOOD.replace("fence_apc", "fence_manual");
    assert!(messages(&text)[0].contains("warning: fence_manual is all that can fence n1"), "{:?}", messages(&text));
    let text = text.replace("<clusternodes>", "<watchdog/><clusternodes>");
    assert_eq!(messages(&text), Vec::<String>::new());
    assert_reported(
        "<method name=\"power\"><device name=\"pdu\" port=\"2\"/></method>",
        "",
        "10:7: warning: n2 has no fence method",
    );
    assert_reported("<device name=\"pdu\" port=\"2\"/>", "", "warning: method `power' of n2 has no device");
}

#[test]
fn a_method_that_unfencing_undoes_is_an_error() {
    let port = "<device name=\"san\" port=\"2\"/>";
    let text = GOOD
        .replace(
            "<device name=\"pdu\" port=\"2\"/></method></fence>",
            &format!("{port}</method></fence><unfence>{port}</unfence>"),
        )
        .replace("</fencedevices>", "<fencedevice name=\"san\" agent=\"fence_own\" ip=\"10.9.9.8\"/></fencedevices>");
    let wanted = "10:14: error: method `power' of n2: fence_own is undone by <unfence>: add a power device to the same \
                  method, or, if this is one, remove it from <unfence>";
    assert_eq!(messages(&text), [wanted]);
    assert!(Conf::parse("", &text).is_err(), "the daemon accepts it");
    let both = text.replacen(port, &format!("{port}<device name=\"pdu\" port=\"2\" action=\"off\"/>"), 1);
    assert_eq!(messages(&both), Vec::<String>::new());
}

#[test]
fn even_votes_need_a_witness() {
    let third =
        GOOD[GOOD.find("    <clusternode name=\"n3\"").unwrap()..GOOD.find("  </clusternodes>").unwrap()].to_owned();
    let two = GOOD.replace(&third, "");
    assert_eq!(messages(&two).len(), 1);
    assert!(
        messages(&two)[0].starts_with("3:3: warning: 2 votes: a cluster cut in two halves stops"),
        "{:?}",
        messages(&two)
    );
    let witness = GOOD.replace("nodeid=\"3\"", "nodeid=\"3\" witness=\"1\"");
    assert!(messages(&witness)[0].contains("warning: n3 is a witness: it is never fenced"));
    let pair = two.replace("<clusternodes>", "<cman two_node=\"1\" expected_votes=\"1\"/><clusternodes>");
    assert_eq!(messages(&pair), Vec::<String>::new());
    let bare = pair.replace("<device name=\"pdu\" port=\"1\"/>", "").replace("<device name=\"pdu\" port=\"2\"/>", "");
    let bare = bare.replace("<method name=\"power\"></method>", "");
    assert!(
        messages(&bare).iter().any(|message| message.contains("two_node=\"1\" without fencing")),
        "{:?}",
        messages(&bare)
    );
    let equal = pair.replace("port=\"1\"", "port=\"1\" delay=\"5\"").replace("port=\"2\"", "port=\"2\" delay=\"5\"");
    assert_eq!(messages(&equal), Vec::<String>::new());
    let close = equal.replacen("delay=\"5\"", "delay=\"4.5\"", 1);
    assert!(messages(&close)[0].contains("delay=\"4.5\" and delay=\"5\": when the link"), "{:?}", messages(&close));
    let apart = equal.replacen("delay=\"5\"", "delay=\"0\"", 1);
    assert_eq!(messages(&apart), Vec::<String>::new());
}

#[test]
fn devices_at_one_address_are_distinguished_by_their_ports() {
    let text = GOOD.replace("pdu\" port=\"", "pdu\" ipport=\"623");
    assert_eq!(messages(&text), Vec::<String>::new());
    let twice = messages(&text.replace("6232", "6231"));
    assert!(twice.iter().any(|message| message.contains("is used for n1 too")), "{twice:?}");
}

#[test]
fn the_placeholder_of_a_secret_is_an_error() {
    assert_reported("passwd=\"y\"", "passwd=\"***\"", "error: passwd=\"***\" is a placeholder");
}

#[test]
fn a_mask_without_an_unfence_is_a_warning() {
    let mask = "<device name=\"mask\" plug=\"1.0\" mac=\"00:16:3e:00:00:0c\" action=\"off\"/><device name=\"pdu\" port=\"3\"/>";
    let text = GOOD.replace("<device name=\"pdu\" port=\"3\"/>", mask).replace(
        "</fencedevices>",
        "<fencedevice name=\"mask\" agent=\"fence_aoemask\" interface=\"eth1\"/></fencedevices>",
    );
    let messages = messages(&text);
    assert!(messages.iter().any(|message| message.contains("nothing restores it: add an <unfence>")), "{messages:?}");
}

#[test]
fn one_network_is_a_warning() {
    let one = GOOD.replace("<altname name=\"n2b\"/>", "");
    assert_eq!(messages(&one), ["8:5: warning: n2 has no <altname>, but other nodes have: it has only one link"]);
    let wrong = messages(&one.replace("name=\"n2\"", "name=\"n2\" altnet=\"1\""));
    assert!(wrong.iter().any(|it| it.ends_with("error: n2: altnet is only for a witness without an <altname>")));
    let none = one.replace("<altname name=\"n1b\"/>", "").replace("<altname name=\"n3b\"/>", "");
    assert_eq!(messages(&none).len(), 1);
    assert!(messages(&none)[0].starts_with("3:3: warning: one network only"));
    let same = GOOD.replace("n2b", "n2");
    assert!(messages(&same)[0].contains("9:7: error: the altname of n2 is its name"), "{:?}", messages(&same));
    for other in ["n1b", "n3"] {
        let wrong = messages(&GOOD.replace("n2b", other));
        assert!(wrong[0].contains("9:7: error: the altname of n2 leads to n"), "{wrong:?}");
    }
}

#[test]
fn times_that_contradict_each_other_are_reported() {
    assert_reported(
        "post_join_delay=\"20\"",
        "post_join_delay=\"0\"",
        "2:17: warning: post_join_delay 0 s is not longer than two tokens of 1 s",
    );
    assert_reported("post_join_delay=\"20\"", "post_join_delay=\"2\"", "2:17: warning: post_join_delay 2 s");
    assert_eq!(messages_with("post_join_delay=\"20\"", "post_join_delay=\"-1\""), Vec::<String>::new());
    let slow = "<totem token=\"5000\"/><watchdog timeout=\"5\"/><clusternodes>";
    assert_reported("<clusternodes>", slow, "3:34: error: watchdog timeout 5 s and token 5 s: a pause of 3.75 s");
    assert_reported("<clusternodes>", &slow.replace("=\"5\"", "=\"6\""), "3:34: warning: watchdog timeout 6 s");
    assert_reported(
        "<clusternodes>",
        &slow.replace("5000", "2000"),
        "3:34: warning: watchdog timeout 5 s and token 2 s: when the leader's host fails",
    );
    let usual = |file: &str| Conf::parse("", file).unwrap().watchdog.unwrap().timeout.as_secs();
    let plain = GOOD.replace("<clusternodes>", "<watchdog/><clusternodes>");
    assert_eq!((usual(&plain), usual(&plain.replace("<watchdog/>", "<watchdog/><totem token=\"2600\"/>"))), (5, 11));
    let wait = "post_fail_delay=\"30\"/><watchdog";
    assert_reported("/>", &format!(" {wait}/>"), "warning: post_fail_delay 30 s is longer than the ");
    assert_reported(
        "<clusternodes>",
        "<watchdog quorum_grace=\"30\"/><clusternodes>",
        "warning: quorum_grace 30 s is longer than post_join_delay 20 s",
    );
    assert_reported(
        "port=\"2\"",
        "port=\"2\" timeout=\"60\" delay=\"60\"",
        "error: fence device `pdu' pauses 60 s (delay, power_wait) and is stopped after 60 s",
    );
    assert_reported(
        "port=\"2\"",
        "port=\"2\" timeout=\"10\" power_timeout=\"20\"",
        "10:63: warning: fence device `pdu' is stopped after 10 s",
    );
    assert_reported(
        "port=\"2\"",
        "port=\"2\" timeout=\"never\"",
        "error: fence device `pdu': timeout is not a number of seconds",
    );
    let both =
        GOOD.replace("<clusternodes>", "<watchdog/><clusternodes>").replace("port=\"2\"", "port=\"2\" delay=\"9\"");
    assert!(messages(&both)[0].contains("pauses 9 s; a lost host has reset itself after "), "{:?}", messages(&both));
}

#[test]
fn the_report_has_the_bound() {
    assert!(check(GOOD, None).bound().is_none());
    let text = GOOD.replace("<clusternodes>", "<watchdog/><clusternodes>");
    let report = check(&text, None);
    assert_eq!(report.bound(), Bound::of(report.conf.as_ref().unwrap()));
    assert_eq!(report.bound().unwrap().lease.as_millis(), 1000);
}

#[test]
fn complaints_of_agents_are_reported_at_their_devices() {
    struct Strict;
    impl Agents for Strict {
        fn method(&self, method: &crate::Method) -> Option<String> {
            method.devices[0].attributes.iter().any(|(_, value)| value == "3").then(|| "it stays on".into())
        }
        fn device(&self, device: &crate::Device) -> Vec<(Severity, String)> {
            vec![(Severity::Warning, format!("{} has {} attributes", device.agent, device.attributes.len()))]
        }
    }
    let findings = check(GOOD, Some(&Strict)).findings;
    let messages: Vec<_> = findings.iter().map(|f| format!("{}:{}: {}", f.line, f.column, f.what)).collect();
    let wanted = [
        "14:14: method `power' of n3: it stays on",
        "6:43: fence_apc has 4 attributes",
        "10:43: fence_apc has 4 attributes",
        "14:43: fence_apc has 4 attributes",
    ];
    assert_eq!(messages, wanted);
}

#[test]
fn the_number_of_findings_is_limited() {
    let mut text = String::from("<cluster name=\"a\" config_version=\"1\">");
    for number in 0..5000 {
        text.push_str(&format!("<x{number}/>"));
    }
    text.push_str("</cluster>");
    assert!(check(&text, None).findings.len() <= MAX_FINDINGS + 1);
}

proptest! {
    #[test]
    fn any_text_is_checked(text in ".{0,400}") {
        let report = check(&text, None);
        prop_assert!(report.conf.is_some() || report.count(Severity::Error) > 0);
    }

    /// A piece of a good file is removed or replaced. Then every finding has a position within the file.
    #[test]
    fn findings_about_a_damaged_file_have_valid_positions(
        at in 0..GOOD.len(),
        length in 0usize..60,
        piece in "[ -~]{0,30}|<[a-z_]{1,12} [a-z_]{1,9}=\"[0-9-]{0,25}\"/>",
    ) {
        let until = (at + length).min(GOOD.len());
        let text = format!("{}{piece}{}", &GOOD[..at], &GOOD[until..]);
        let report = check(&text, None);
        let lines = u32::try_from(text.lines().count()).unwrap() + 1;
        for finding in &report.findings {
            prop_assert!((1..=lines).contains(&finding.line) && finding.column >= 1, "{finding:?}");
        }
        prop_assert_eq!(report.conf.is_none(), Conf::parse("f", &text).is_err());
        prop_assert!(report.conf.is_some() || report.count(Severity::Error) > 0);
    }

    /// Sets the time attributes to numbers of any size, and to words that a parser may take for numbers.
    #[test]
    fn any_number_is_checked(number in "-?[0-9]{1,40}|[0-9]{1,3}\\.[0-9]{1,9}|[nN]a[nN]|-?inf|1e999") {
        let text = GOOD
            .replace("post_join_delay=\"20\"", &format!("post_fail_delay=\"{number}\""))
            .replace("port=\"2\"", &format!("port=\"2\" delay=\"{number}\" timeout=\"{number}\" power_wait=\"{number}\""))
            .replace("<clusternodes>", &format!("<totem token=\"{number}\"/><watchdog timeout=\"{number}\" quorum_grace=\"{number}\"/><clusternodes>"));
        let report = check(&text, None);
        prop_assert!(report.conf.is_some() || report.count(Severity::Error) > 0);
    }
}
