//! The part of the sandbox that uses Landlock. It limits a daemon to the files that its [`Needs`] list, and forbids
//! TCP, signals to other processes, and their abstract sockets.

use std::path::PathBuf;

use landlock::{
    ABI, Access, AccessFs, AccessNet, BitFlags, PathBeneath, PathFd, Ruleset, RulesetAttr, RulesetCreated,
    RulesetCreatedAttr, RulesetError, RulesetStatus, Scope,
};

use super::Needs;

/// The newest Landlock ABI whose access rights are used here. Older kernels enforce only the rights that they know.
const LANDLOCK_ABI: ABI = ABI::V9;

pub(super) fn confine(needs: &Needs) -> Result<(), String> {
    match enforce(needs) {
        Ok(RulesetStatus::NotEnforced) => Err("not in this kernel, or switched off".to_owned()),
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

fn enforce(needs: &Needs) -> Result<RulesetStatus, RulesetError> {
    let read = AccessFs::ReadFile | AccessFs::ReadDir;
    let write = read | AccessFs::WriteFile | AccessFs::IoctlDev;
    let keep = read | AccessFs::WriteFile | AccessFs::Truncate | AccessFs::MakeReg | AccessFs::RemoveFile;
    let rules = Ruleset::default()
        .handle_access(AccessFs::from_all(LANDLOCK_ABI))?
        .handle_access(AccessNet::from_all(LANDLOCK_ABI))?
        .scope(Scope::from_all(LANDLOCK_ABI))?
        .create()?;
    let rules = allow(rules, &needs.read, read)?;
    let rules = allow(rules, &needs.write, write)?;
    let rules = allow(rules, &needs.keep, keep)?;
    let rules = allow(rules, &needs.clear, AccessFs::RemoveFile.into())?;
    Ok(rules.restrict_self()?.ruleset)
}

fn allow(
    mut rules: RulesetCreated,
    paths: &[PathBuf],
    access: BitFlags<AccessFs>,
) -> Result<RulesetCreated, RulesetError> {
    for path in paths {
        // Skip a path that does not exist, because Landlock needs an open descriptor for each rule.
        let Ok(fd) = PathFd::new(path) else { continue };
        let access = if path.is_dir() { access } else { access & AccessFs::from_file(LANDLOCK_ABI) };
        rules = rules.add_rule(PathBeneath::new(fd, access))?;
    }
    Ok(rules)
}
