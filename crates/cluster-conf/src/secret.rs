//! Hides the passwords in cluster.conf from users who may read the configuration but not change it.

use std::ops::Range;

use roxmltree::{Document, Node};

/// An attribute is a secret if its name contains one of these words, in lower or upper case.
const SECRET: [&str; 11] = [
    "passw",
    "passphrase",
    "secret",
    "community",
    "snmp_auth",
    "snmp_priv",
    "api_key",
    "apikey",
    "access_key",
    "auth_key",
    "credential",
];

/// The placeholder for a secret.
pub(crate) const HIDDEN: &str = "***";

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET.iter().any(|word| name.contains(word))
}

/// Whether this option of a fence agent is a secret. A token is a kind of password there.
pub(crate) fn is_secret_option(name: &str) -> bool {
    is_secret(name) || name.to_ascii_lowercase().contains("token")
}

/// Whether the attribute `name` of `node` is a secret. The `token` of `<totem>` is a time.
pub(crate) fn is_secret_of(node: Node<'_, '_>, name: &str) -> bool {
    if node.has_tag_name("totem") { is_secret(name) } else { is_secret_option(name) }
}

/// Replaces each secret in `text` by `***`. A comment that mentions a secret is replaced as a whole, because it
/// may contain a former fence device with its password. Returns `None` if the text is not XML.
#[must_use]
pub fn without_secrets(text: &str) -> Option<String> {
    let document = Document::parse(text).ok()?;
    let mut hidden: Vec<(Range<usize>, &str)> = Vec::new();
    for node in document.descendants() {
        let secret = node.attributes().filter(|attribute| is_secret_of(node, attribute.name()));
        hidden.extend(secret.map(|attribute| (attribute.range_value(), HIDDEN)));
        let is_in_secret_element =
            node.parent_element().is_some_and(|parent| is_secret_of(parent, parent.tag_name().name()));
        if node.is_text() && is_in_secret_element {
            hidden.push((node.range(), HIDDEN));
        } else if (node.is_comment() || node.is_pi()) && is_secret(&text[node.range()]) {
            hidden.push((node.range(), "<!-- *** -->"));
        }
    }
    hidden.sort_by_key(|(range, _)| std::cmp::Reverse(range.start));
    let mut text = text.to_owned();
    for (range, instead) in hidden {
        text.replace_range(range, instead);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Conf;

    #[test]
    fn secrets_are_hidden_and_everything_else_stays_the_same() {
        let text = r#"<?xml version="1.0"?>
<!-- root passwd="old" -->
<cluster name="c" config_version="1">
  <totem token="3000"/><!-- größe -->
  <clusternodes>
    <clusternode name="n1" nodeid="1"><fence><method name="1">
      <device name="pdu" port="1" snmp_priv_passwd = 'a &lt; "b"'/>
    </method></fence></clusternode>
  </clusternodes>
  <fencedevices>
    <fencedevice name="pdu" agent="fence_apc" ipaddr="10.0.0.9" login="apc" passwd="s3cret" community="private"/>
    <fencedevice name="api" agent="fence_x" Password="p" passwd_script="/x" snmp_auth_prot="MD5" token="t0ken"/>
  </fencedevices>
</cluster>
"#;
        let hidden = without_secrets(text).unwrap();
        let wanted = text
            .replace("<!-- root passwd=\"old\" -->", "<!-- *** -->")
            .replace("'a &lt; \"b\"'", "'***'")
            .replace("\"s3cret\"", "\"***\"")
            .replace("\"private\"", "\"***\"")
            .replace("Password=\"p\"", "Password=\"***\"")
            .replace("\"/x\"", "\"***\"")
            .replace("\"MD5\"", "\"***\"")
            .replace("\"t0ken\"", "\"***\"");
        assert_eq!(hidden, wanted);
        assert_eq!(Conf::parse("x", &hidden).unwrap().token, Conf::parse("x", text).unwrap().token);
        assert_eq!(without_secrets(&hidden).unwrap(), hidden);
        assert_eq!(without_secrets("<cluster passwd='x'"), None);
        let element = "<a><password>x</password></a>";
        assert_eq!(without_secrets(element).unwrap(), "<a><password>***</password></a>");
    }
}
