//! The settings as one tree, in which later layers have replaced the values of earlier ones. lvmconfig prints it.

use std::borrow::Cow;
use std::sync::LazyLock;

use lvm2_format::text::{Content, Node, Section, Value, parse};

use super::{Conf, JOINED};

pub static DEFAULTS: LazyLock<Section<'static>> =
    LazyLock::new(|| parse(include_str!("defaults.conf")).unwrap_or_default());

/// Sections and settings in which each name occurs once, and no name has a slash.
#[derive(Debug, Clone, Default)]
pub struct Tree(pub Section<'static>);

impl Conf {
    /// The defaults of the settings that vg-tool reads.
    pub fn defaults(&self) -> Tree {
        let mut tree = Tree(DEFAULTS.clone());
        for (section, name) in [("config", "profile"), ("backup", "backup"), ("backup", "archive")] {
            let folder = self.system_dir.join(name).to_string_lossy().into_owned();
            *tree.entry(&format!("{section}/{name}_dir")) = Content::Value(Value::Text(folder.into()));
        }
        tree
    }

    /// All files, the command profile and `--config` on top of `tree`.
    pub fn merged(&self, mut tree: Tree) -> Tree {
        for layer in self.overrides.iter().chain(&self.files).rev() {
            tree.add(layer, "");
        }
        for (section, key) in JOINED.iter().filter_map(|path| path.split_once('/')) {
            let Some(items) = self.list(section, key) else { continue };
            if self.values(section, key).count() <= 1 {
                continue;
            }
            let items = items.into_iter().map(|item| Value::Text(item.to_owned().into()));
            *tree.entry(&format!("{section}/{key}")) = Content::Value(Value::List(items.collect()));
        }
        tree
    }

    /// Only `--config` or the command profile, if there is one. Otherwise all files.
    pub fn topmost(&self) -> Tree {
        self.overrides.first().map_or_else(|| self.merged(Tree::default()), Tree::of)
    }
}

impl Tree {
    pub fn of(layer: &Section<'static>) -> Self {
        let mut tree = Self::default();
        tree.add(layer, "");
        tree
    }

    fn add(&mut self, layer: &Section<'static>, above: &str) {
        for node in &layer.0 {
            let path = format!("{above}{}", node.key);
            let entry = self.entry(&path);
            match &node.content {
                Content::Value(_) => entry.clone_from(&node.content),
                Content::Section(inner) => self.add(inner, &(path + "/")),
            }
        }
    }

    /// The content at a path such as `a/b`. What is not there yet becomes an empty section.
    fn entry(&mut self, path: &str) -> &mut Content<'static> {
        fn child<'s>(section: &'s mut Section<'static>, key: &str) -> &'s mut Content<'static> {
            let at = section.0.iter().position(|node| node.key == key).unwrap_or(section.0.len());
            if at == section.0.len() {
                section.0.push(Node { key: Cow::Owned(key.to_owned()), content: Content::Section(Section::default()) });
            }
            &mut section.0[at].content
        }
        let mut keys = path.splitn(lvm2_format::text::MAX_DEPTH, '/');
        let first = child(&mut self.0, keys.next().unwrap_or_default());
        keys.fold(first, |content, key| match content {
            Content::Section(section) => child(section, key),
            value @ Content::Value(_) => value,
        })
    }

    /// The section or setting at a path.
    pub fn find(&self, path: &str) -> Option<&Node<'static>> {
        let mut keys = path.split('/').filter(|key| !key.is_empty());
        let last = keys.next_back()?;
        keys.try_fold(&self.0, |section, key| section.section(key))?.0.iter().find(|node| node.key == last)
    }

    /// Keeps the settings whose path and content pass `test`, and the sections that still have any.
    pub fn filter(mut self, mut test: impl FnMut(&str, &Content<'static>) -> bool) -> Self {
        fn retain(section: &mut Section<'static>, above: &str, test: &mut impl FnMut(&str, &Content<'static>) -> bool) {
            section.0.retain_mut(|node| match (format!("{above}{}", node.key), &mut node.content) {
                (path, Content::Section(inner)) => {
                    retain(inner, &(path + "/"), test);
                    !inner.0.is_empty()
                }
                (path, value) => test(&path, value),
            });
        }
        retain(&mut self.0, "", &mut test);
        self
    }

    /// The paths of all settings.
    pub fn paths(self) -> Vec<String> {
        let mut paths = Vec::new();
        self.filter(|path, _| {
            paths.push(path.to_owned());
            true
        });
        paths
    }
}
