//! Parses a fence agent's metadata: the XML document in which the agent describes its options and actions. An agent
//! prints it for the action `metadata`.

use roxmltree::{Document, Node, ParsingOptions};

/// How many bytes of an agent's standard output are kept. The metadata of any agent are shorter.
pub(crate) const MAX_OUTPUT: usize = 512 << 10;
/// How many elements, attributes and texts a document can have. A larger one could fill the memory.
const MAX_NODES: u32 = 20_000;

/// The parsed metadata of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Metadata {
    pub name: String,
    /// One line about the agent.
    pub about: String,
    pub parameters: Vec<Parameter>,
    pub actions: Vec<String>,
}

/// An option of an agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Parameter {
    pub name: String,
    pub required: bool,
    /// There is a newer name for this option.
    pub deprecated: bool,
    /// The older name of this option.
    pub obsoletes: Option<String>,
    pub content: Content,
    pub default: Option<String>,
}

/// The type of an option's value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Content {
    String,
    Boolean,
    Integer,
    /// A whole number of seconds.
    Second,
    /// One of these values.
    Select(Vec<String>),
}

/// Why a text is not an agent's metadata.
#[derive(Debug, thiserror::Error)]
pub enum DocumentError {
    #[error("it is longer than {MAX_OUTPUT} bytes")]
    Long,
    #[error("it is not UTF-8")]
    Text,
    #[error(transparent)]
    Xml(#[from] roxmltree::Error),
    #[error("<{0}> where <resource-agent> was expected")]
    Root(String),
    #[error("it has no {0}")]
    Missing(&'static str),
}

impl Metadata {
    /// Parses the document.
    ///
    /// # Errors
    /// It is not XML, or not a `resource-agent` with parameters and actions.
    pub fn parse(bytes: &[u8]) -> Result<Self, DocumentError> {
        if bytes.len() > MAX_OUTPUT {
            return Err(DocumentError::Long);
        }
        let text = std::str::from_utf8(bytes).map_err(|_| DocumentError::Text)?;
        let options = ParsingOptions { nodes_limit: MAX_NODES, ..ParsingOptions::default() };
        let document = Document::parse_with_options(text.trim_start(), options)?;
        let root = document.root_element();
        if root.tag_name().name() != "resource-agent" {
            return Err(DocumentError::Root(root.tag_name().name().chars().take(40).collect()));
        }
        let list = |list: &'static str, item: &'static str| {
            let found = root.children().find(|node| node.has_tag_name(list)).ok_or(DocumentError::Missing(list))?;
            Ok::<_, DocumentError>(found.children().filter(move |node| node.has_tag_name(item)))
        };
        let named = |node: Node<'_, '_>| node.attribute("name").filter(|name| !name.is_empty()).map(str::to_owned);
        let actions = list("actions", "action")?.filter_map(named);
        let parameters =
            list("parameters", "parameter")?.filter_map(|node| named(node).map(|name| parameter(name, node)));
        Ok(Self {
            name: named(root).ok_or(DocumentError::Missing("name"))?,
            about: root.attribute("shortdesc").unwrap_or_default().to_owned(),
            parameters: parameters.collect(),
            actions: actions.collect(),
        })
    }

    /// Whether the agent's default action is a reboot.
    #[must_use]
    pub fn reboots(&self) -> bool {
        let default = self.parameters.iter().find(|parameter| ["action", "option"].contains(&parameter.name.as_str()));
        let says_off = default.and_then(|parameter| parameter.default.as_deref()).is_some_and(|action| action == "off");
        self.offers("reboot") && !says_off
    }

    /// Whether the agent lists `action`.
    #[must_use]
    pub fn offers(&self, action: &str) -> bool {
        self.actions.iter().any(|offered| offered == action)
    }

    /// Whether the agent would reboot a node when asked for `action`, because it does not know that action.
    #[must_use]
    pub fn lacks(&self, action: &str) -> bool {
        ["on", "off"].contains(&action) && self.offers("reboot") && !self.offers(action)
    }

    /// The option of this name.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<&Parameter> {
        self.parameters.iter().find(|parameter| parameter.name == name)
    }
}

fn parameter(name: String, node: Node<'_, '_>) -> Parameter {
    let content = node.children().find(|child| child.has_tag_name("content"));
    let kind = match content.and_then(|content| content.attribute("type")) {
        Some("boolean") => Content::Boolean,
        Some("integer") => Content::Integer,
        Some("second") => Content::Second,
        Some("select") => {
            let options = content.into_iter().flat_map(|content| content.children());
            let options = options.filter(|option| option.has_tag_name("option"));
            Content::Select(options.filter_map(|option| option.attribute("value")).map(Into::into).collect())
        }
        _ => Content::String,
    };
    let flag = |attribute: &str| node.attribute(attribute) == Some("1");
    Parameter {
        required: flag("required"),
        deprecated: flag("deprecated"),
        obsoletes: node.attribute("obsoletes").map(Into::into),
        content: kind,
        default: content.and_then(|content| content.attribute("default")).map(Into::into),
        name,
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use proptest::prelude::*;

    pub(crate) const APC: &str = r#"<?xml version="1.0" ?>
<resource-agent name="fence_x" shortdesc="Fence agent for X" >
<longdesc>words</longdesc>
<vendor-url>http://example.org</vendor-url>
<parameters>
	<parameter name="action" unique="0" required="1">
		<getopt mixed="-o, --action=[action]" />
		<content type="string" default="reboot"  />
		<shortdesc lang="en">Fencing action</shortdesc>
	</parameter>
	<parameter name="ip" unique="0" required="1" obsoletes="ipaddr"><content type="string"/></parameter>
	<parameter name="ipaddr" unique="0" required="1" deprecated="1"><content type="string"/></parameter>
	<parameter name="plug" unique="0" required="1" obsoletes="port"><content type="string"/></parameter>
	<parameter name="port" unique="0" required="1" deprecated="1"><content type="string"/></parameter>
	<parameter name="lanplus" unique="0" required="0"><content type="boolean" default="0"/></parameter>
	<parameter name="power_timeout" unique="0" required="0"><content type="second" default="20"/></parameter>
	<parameter name="power_wait" unique="0" required="0"><content type="second" default="0"/></parameter>
	<parameter name="ipport" unique="0" required="0"><content type="integer" default="623"/></parameter>
	<parameter name="method" required="0"><content type="select" default="onoff">
		<option value="onoff"/><option value="cycle"/></content></parameter>
</parameters>
<actions>
	<action name="on" automatic="0"/><action name="off" /><action name="reboot" /><action name="status" />
</actions>
</resource-agent>
"#;

    #[test]
    fn metadata_are_parsed() {
        let metadata = Metadata::parse(APC.as_bytes()).unwrap();
        assert_eq!((metadata.name.as_str(), metadata.about.as_str()), ("fence_x", "Fence agent for X"));
        assert_eq!((metadata.parameters.len(), metadata.actions.len(), metadata.reboots()), (10, 4, true));
        let select = metadata.parameter("method").unwrap();
        assert_eq!(select.content, Content::Select(vec!["onoff".into(), "cycle".into()]));
        let fabric = APC.replace("default=\"reboot\"", "default=\"off\"");
        assert!(!Metadata::parse(fabric.as_bytes()).unwrap().reboots());
    }

    #[test]
    fn a_document_that_costs_much_memory_is_refused() {
        // Without the limits, these two documents would be valid.
        let entity = APC.replace("?>", "?><!DOCTYPE a [<!ENTITY a \"b\">]>").replace("words", "&a;");
        let many = APC.replace("words", &"<b/>".repeat(MAX_NODES as usize));
        for text in [entity, many] {
            assert!(matches!(Metadata::parse(text.as_bytes()), Err(DocumentError::Xml(_))));
        }
        let long = APC.replace("words", &" ".repeat(MAX_OUTPUT));
        assert!(matches!(Metadata::parse(long.as_bytes()), Err(DocumentError::Long)));
    }

    #[test]
    fn other_output_is_not_metadata() {
        for text in ["", "<html/>", "<resource-agent name='a'/>", &"<a>".repeat(MAX_OUTPUT / 3)] {
            assert!(Metadata::parse(text.as_bytes()).is_err());
        }
        assert!(matches!(Metadata::parse(b"\xff"), Err(DocumentError::Text)));
    }

    proptest! {
        #[test]
        fn a_document_that_is_cut_off_is_refused(length in 0..APC.len() - 2) {
            prop_assert!(Metadata::parse(&APC.as_bytes()[..length]).is_err());
        }
    }
}
