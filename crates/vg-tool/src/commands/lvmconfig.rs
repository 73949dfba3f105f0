//! lvmconfig: prints the settings of lvm.conf.

use lvm2_format::text::{Content, Node, Value, shown};

use crate::args::conf::{Tree, is_for_commands, is_for_metadata, is_known};
use crate::args::keep_going::{each, exit_code};
use crate::args::options::opt;
use crate::args::stop::{Context, OK, Result, Stop, wrong_usage};
use crate::changes::session::Session;
use crate::commands::Command;

pub const COMMAND: Command = Command {
    name: "lvmconfig",
    about: "print the settings of lvm.conf",
    usage: "[--typeconfig TYPE] [SECTION|SECTION/SETTING...], or --validate",
    examples: &[
        ("lvmconfig", "all that the files set"),
        ("lvmconfig --typeconfig full global/system_id_source", "one setting, or else its default"),
        ("lvmconfig --validate", "look for a mistyped name"),
    ],
    options: &[&[
        opt("typeconfig", None, Some("TYPE"), TYPES),
        opt("list", Some('l'), None, "print only names, as --typeconfig list"),
        opt("mergedconfig", None, None, "with --config or a profile: print the files' settings too"),
        opt("valuesonly", None, None, "print values without their names"),
        opt("file", Some('f'), Some("FILE"), "write to this file"),
        opt("validate", None, None, "check that LVM2 knows every setting"),
    ]],
    run,
};

const TYPES: &str = "current, default, full, diff, missing, list, profilable-command or profilable-metadata";

fn run(session: &Session) -> Result<u8> {
    let options = &session.options;
    let conf = &session.conf;
    if options.has("validate") {
        if let Some(name) = conf.unknown() {
            return Err(Stop::failed(format_args!(
                "Configuration setting \"{name}\" unknown.\nLVM configuration invalid."
            )));
        }
        session.say.result("LVM configuration valid.");
        return Ok(OK);
    }
    let kind = options.value("typeconfig").unwrap_or(if options.has("list") { "list" } else { "current" });
    let current = if options.has("mergedconfig") { conf.merged(Tree::default()) } else { conf.topmost() };
    let defaults = conf.defaults();
    let tree = match kind {
        "current" => current,
        "default" | "list" => defaults,
        "full" => conf.merged(defaults),
        "diff" => current.filter(|path, content| defaults.find(path).is_none_or(|node| node.content != *content)),
        "missing" => defaults.filter(|path, _| current.find(path).is_none()),
        "profilable-command" => defaults.filter(|path, _| is_for_commands(path)),
        "profilable-metadata" => defaults.filter(|path, _| is_for_metadata(path)),
        _ => return Err(wrong_usage("lvmconfig", format_args!("--typeconfig is one of: {TYPES}."))),
    };
    let mut printer = Printer { session, kind, text: String::new() };
    if options.args.is_empty() {
        for node in &tree.0.0 {
            printer.node(node, &node.key, "");
        }
    }
    let complete = each(&options.args, |path| {
        match tree.find(path) {
            Some(node) => printer.node(node, path, ""),
            // A setting without a default is no error.
            None if kind != "current" && is_known(path) => {}
            None => return Err(Stop::failed(format_args!("Configuration node {path} not found"))),
        }
        Ok(true)
    });
    match options.value("file") {
        Some(file) => std::fs::write(file, printer.text).at(file)?,
        None => crate::reports::print(&printer.text)?,
    }
    Ok(exit_code(complete))
}

struct Printer<'a> {
    session: &'a Session,
    kind: &'a str,
    text: String,
}

impl Printer<'_> {
    fn node(&mut self, node: &Node<'_>, path: &str, indent: &str) {
        let options = &self.session.options;
        // As in LVM2, defaults are printed as comments.
        let start =
            if matches!(self.kind, "current" | "full" | "diff") { indent.into() } else { format!("{indent}# ") };
        let key = &node.key;
        let text = |value: &Value<'_>| match value {
            Value::List(items) => format!("[{}]", items.iter().map(shown).collect::<Vec<_>>().join(",")),
            single => shown(single),
        };
        match &node.content {
            Content::Value(_) if self.kind == "list" => self.text += &format!("{path}\n"),
            Content::Value(value) if options.has("valuesonly") => self.text += &format!("{}\n", text(value)),
            Content::Value(value) => self.text += &format!("{start}{key}={}\n", text(value)),
            Content::Section(section) => {
                let has_braces = self.kind != "list" && !options.has("valuesonly");
                if has_braces {
                    self.text += &format!("{start}{key} {{\n");
                }
                for inner in &section.0 {
                    self.node(inner, &format!("{path}/{}", inner.key), &format!("{indent}\t"));
                }
                if has_braces {
                    self.text += &format!("{start}}}\n");
                }
            }
        }
    }
}
