//! Looks the requested path up in each of the guest's file systems, and prints the file or the directory. It is not
//! known which file system the user means, so the result is an error if several have the file, or if the guest's kernel
//! might read something else.

use std::io::Write;

use anyhow::{Context, bail, ensure};
use nines_cli::{No, clean, log};

use crate::layout::Place;
use crate::output::Kind;
use crate::reader::{self, Crossing, Doubt, Lookup, Printer};

const ADVICE: &str = "restore the whole domain to be sure";

/// The argument of `--extract`.
#[derive(Debug)]
pub struct Request<'a> {
    /// The name of the only file system that is to be asked.
    chosen: Option<String>,
    path: &'a [u8],
}

impl<'a> Request<'a> {
    /// # Errors
    /// The name of a file system is not followed by a path.
    pub fn parse(text: &'a [u8]) -> anyhow::Result<Self> {
        let Some(rest) = text.strip_prefix(b"(") else { return Ok(Self { chosen: None, path: text }) };
        let end =
            rest.windows(2).position(|pair| pair == b")/").context("the path must begin with / or with (NAME)/")?;
        Ok(Self { chosen: Some(String::from_utf8_lossy(&rest[..end]).into_owned()), path: &rest[end + 1..] })
    }

    /// The path, for messages.
    #[must_use]
    pub fn label(&self) -> String {
        String::from_utf8_lossy(self.path).into_owned()
    }

    fn wanted(&self) -> Kind {
        if self.path.ends_with(b"/") { Kind::Directory } else { Kind::File }
    }

    /// Whether the file system `place` is to be asked.
    fn concerns(&self, place: &Place) -> bool {
        self.chosen.as_ref().is_none_or(|name| *name == place.name || place.aliases.contains(name))
    }

    /// Tells how to ask the file system that the path leads into.
    fn advice_for_crossing(&self, Crossing { mount_point, rest }: &Crossing) -> String {
        let rest = if self.wanted() == Kind::Directory { rest.join("") } else { rest.clone() };
        let advice =
            format!("the guest mounts another file system on {}: ask for {}", mount_point.display(), rest.display());
        clean(&advice).into_owned()
    }

    /// Tells how to choose among file systems.
    fn how_to_choose(&self, name: &str) -> String {
        format!("in front of the path, as in --extract '({name}){}'", self.label())
    }
}

/// What the file systems have said. Each has its name with it.
#[derive(Default)]
struct Replies<'a> {
    /// These have the path, and can print it.
    found: Vec<(&'a str, Printer<'a>, Option<Doubt>)>,
    /// These have something else at the path.
    mismatches: Vec<(&'a str, Kind)>,
    /// These may have the path too, and say why.
    unsure: Vec<(&'a str, String)>,
    /// Only GRUB has searched these. That is so for every path, so it casts no doubt on a file that is found.
    unsearched: Vec<(&'a str, String)>,
    /// These have the path below a mount point, where the guest does not see it.
    hidden: Vec<(&'a str, Crossing)>,
    /// A mount point on the way to a path that is not there.
    crossing: Option<Crossing>,
}

impl<'a> Replies<'a> {
    fn add(&mut self, place: &'a Place, request: &'a Request<'_>) {
        let name = place.name.as_str();
        let Lookup { found, doubt, crossing } = match reader::look_up(&place.content, request.path) {
            Ok(lookup) => lookup,
            Err(error) => return self.unsure.push((name, format!("{error:#}"))),
        };
        match crossing {
            // Whoever names the file system gets what lies below the mount point.
            Some(crossing) if found.is_some() && request.chosen.is_none() => return self.hidden.push((name, crossing)),
            Some(crossing) => self.crossing = Some(crossing),
            None => {}
        }
        match (found, doubt) {
            (Some((kind, print)), _) if kind == request.wanted() => self.found.push((name, print, doubt)),
            (_, Some(doubt @ Doubt::Logged)) => self.unsure.push((name, doubt.to_string())),
            (Some((kind, _)), _) => self.mismatches.push((name, kind)),
            (None, Some(doubt @ Doubt::Unverified)) => self.unsearched.push((name, doubt.to_string())),
            (None, None) => {}
        }
    }
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("({name})")).collect::<Vec<_>>().join(" ")
}

fn causes<'a>(places: impl IntoIterator<Item = &'a (&'a str, String)>) -> String {
    places.into_iter().map(|(name, cause)| format!("({name}): {cause}")).collect::<Vec<_>>().join("; ")
}

/// Answers the request from these file systems, and writes the file or the directory's list to `out`.
pub fn give(request: &Request<'_>, places: &[Place], out: &mut dyn Write) -> anyhow::Result<()> {
    let path = request.label();
    let asked: Vec<&Place> = places.iter().filter(|place| request.concerns(place)).collect();
    ensure!(!places.is_empty(), No("the backup has no file system that can be read here; is it encrypted?".to_owned()));
    if let (Some(chosen), []) = (&request.chosen, &asked[..]) {
        let known = names(places.iter().map(|place| place.name.as_str()));
        bail!(No(format!("the backup has no file system ({chosen}), only {known}")));
    }
    let mut replies = Replies::default();
    for place in &asked {
        replies.add(place, request);
    }
    if let Some((name, crossing)) = replies.hidden.first() {
        let choice = request.how_to_choose(name);
        bail!(No(format!(
            "{path}: {}. For what is hidden below that, put ({name}) {choice}",
            request.advice_for_crossing(crossing)
        )));
    }
    let Some(&(last, ..)) = replies.found.last() else { bail!(No(why_not_found(request, &replies, &asked))) };
    if request.wanted() == Kind::File && replies.found.len() > 1 {
        let all = names(replies.found.iter().map(|(name, ..)| *name));
        bail!(No(format!("{path}: is in several file systems: put one of {all} {}", request.how_to_choose(last))));
    }

    let mut doubts = Vec::new();
    for (name, print, doubt) in replies.found {
        if request.wanted() == Kind::Directory {
            writeln!(out, "({name}){path}")?;
        }
        print(out).with_context(|| format!("{path}: is incomplete"))?;
        doubts.extend(doubt.map(|doubt| (name, doubt.to_string())));
    }
    out.flush().with_context(|| format!("{path}: is incomplete"))?;
    ensure!(doubts.is_empty(), No(format!("{path}: may be wrong: {}; {ADVICE}", causes(&doubts))));
    if !replies.unsure.is_empty() {
        let others = causes(&replies.unsure);
        let choice = request.how_to_choose(last);
        bail!(No(format!("{path}: may be in another file system too: {others}; put the right one {choice}")));
    }
    if !replies.unsearched.is_empty() {
        log(format_args!("{path}: is from ({last}); others may have it too: {}", causes(&replies.unsearched)));
    }
    Ok(())
}

fn why_not_found(request: &Request<'_>, replies: &Replies<'_>, asked: &[&Place]) -> String {
    let path = request.label();
    match replies.mismatches.first() {
        Some((name, Kind::Directory)) => format!("{path}: is a directory in ({name}): to list it, end its path with /"),
        Some((name, Kind::File)) => format!("{path}: is a file in ({name}): leave out the last /"),
        Some((name, Kind::Special)) => format!("{path}: is a device, a pipe or a socket in ({name})"),
        None if replies.unsure.is_empty() && replies.unsearched.is_empty() => {
            let searched = names(asked.iter().map(|place| place.name.as_str()));
            match &replies.crossing {
                Some(crossing) => {
                    format!("{path}: no such file in {searched}; {}", request.advice_for_crossing(crossing))
                }
                None => format!("{path}: no such file in {searched}"),
            }
        }
        None => {
            let causes = causes(replies.unsure.iter().chain(&replies.unsearched));
            format!("{path}: cannot be looked up in {causes}; {ADVICE}")
        }
    }
}
