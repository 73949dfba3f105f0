//! Tags: words that an admin attaches to groups and volumes.

use lvm2_format::{Lv, Vg};

use crate::keys::find_mut;
use crate::refusal::Refusal;

/// Tags to add and tags to remove. Adding a tag that exists, or removing a tag that does not, is not an error.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Retag {
    pub add: Vec<String>,
    pub remove: Vec<String>,
}

impl Retag {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty()
    }

    /// Changes the tags of the group. As with LVM2, the group keeps a tag that is both added and removed.
    #[must_use]
    pub fn group(&self, mut vg: Vg) -> Vg {
        self.remove_from(&mut vg.tags);
        self.add_to(&mut vg.tags);
        vg
    }

    /// Changes the tags of the physical volume with this index.
    #[must_use]
    pub fn pv(&self, mut vg: Vg, index: usize) -> Vg {
        self.add_to(&mut vg.pvs[index].tags);
        self.remove_from(&mut vg.pvs[index].tags);
        vg
    }

    /// Changes the tags of the volume `name`. As with LVM2, the volume loses a tag that is both added and removed.
    ///
    /// # Errors
    /// The group has no such volume.
    pub fn volume(&self, mut vg: Vg, name: &str) -> Result<Vg, Refusal> {
        self.apply(find_mut(&mut vg, name)?);
        Ok(vg)
    }

    /// As [`Retag::volume`], for a caller that has the volume at hand.
    pub fn apply(&self, lv: &mut Lv) {
        self.add_to(&mut lv.tags);
        self.remove_from(&mut lv.tags);
    }

    fn add_to(&self, tags: &mut Vec<String>) {
        for tag in &self.add {
            if !tags.contains(tag) {
                tags.push(tag.clone());
            }
        }
    }

    fn remove_from(&self, tags: &mut Vec<String>) {
        tags.retain(|tag| !self.remove.contains(tag));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_is_there_once_however_often_it_is_added() {
        let vg = crate::samples::group();
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect();
        let retag = |add, remove| Retag { add: words(add), remove: words(remove) };
        let tagged = retag("new vgtag new", "absent").group(vg.clone());
        assert_eq!(tagged.tags, ["vgtag", "new"]);
        assert_eq!(retag("", "new").group(tagged), vg);
        assert_eq!(retag("new", "new").volume(vg.clone(), "a").unwrap(), vg);
        assert!(retag("new", "").volume(vg, "none").is_err());
    }
}
