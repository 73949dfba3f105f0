//! A directory with shell scripts that serve as fence agents.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use cluster_conf::{Device, Method};
use fence::{Action, Agents, End, Job};
use tempfile::TempDir;

pub struct Lab {
    pub directory: TempDir,
    pub agents: Agents,
}

impl Lab {
    pub fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let agents = Agents::within([directory.path().to_owned()]);
        Self { directory, agents }
    }

    /// A lab in which `script` is the agent `fence_a`.
    pub fn with_agent(script: &str) -> Self {
        let lab = Self::new();
        lab.agent("fence_a", script);
        lab
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join(file)
    }

    /// Creates an agent. Another process writes the file. If this process wrote it, a child that another test starts
    /// at the same moment could inherit the open file, and Linux starts no program that is open for writing.
    pub fn agent(&self, name: &str, script: &str) {
        let script = format!("#!/bin/sh\nhere={}\n{script}\n", self.directory.path().display());
        let mut install = Command::new("install");
        install.args(["-m", "755", "/dev/stdin"]).arg(self.path(name)).stdin(Stdio::piped());
        let mut child = install.spawn().unwrap();
        std::io::Write::write_all(&mut child.stdin.take().unwrap(), script.as_bytes()).unwrap();
        assert!(child.wait().unwrap().success());
    }

    /// Sets the metadata of all agents.
    pub fn describe(&self, metadata: &str) {
        fs::write(self.path("metadata"), metadata).unwrap();
        // Touch the agents: a new modification time invalidates their cached metadata.
        let mut touch = Command::new("sh");
        touch.args(["-c", "touch \"$0\"/fence_*"]).arg(self.directory.path());
        assert!(touch.status().unwrap().success());
    }

    pub fn run(&self, action: Action) -> End {
        self.agents.run(&Job { number: 7, node: "xen1".into(), action })
    }

    pub fn fence(&self, methods: &[Method]) -> End {
        self.run(Action::Fence(methods.to_vec()))
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }
}

/// The script of an agent that prints its metadata when it is asked for them. Otherwise it writes its options to the
/// log, as one line.
pub const RECORD: &str = "read_all() { while IFS= read -r line; do printf '%s ' \"$line\"; done; }
asked=$(read_all); case $asked in *action=metadata*) cat $here/metadata; exit 0 ;; esac
[ $# = 0 ] || exit 9; echo \"${asked% }\" >>$here/log";

pub const REBOOTS: &str = "<resource-agent name='a'><parameters><parameter name='action'><content type='string' \
    default='reboot'/></parameter></parameters><actions><action name='off'/><action name='on'/>\
    <action name='reboot'/></actions></resource-agent>";

pub fn device(agent: &str, attributes: &[(&str, &str)]) -> Device {
    let attributes = attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
    Device { name: agent.trim_start_matches("fence_").into(), agent: agent.into(), attributes }
}

pub fn method(name: &str, devices: &[Device]) -> Method {
    Method { name: name.into(), devices: devices.to_vec() }
}

pub fn failed(end: End) -> String {
    match end {
        End::Failed { what } => what,
        End::Done { .. } => panic!("{end:?}"),
    }
}

pub fn done(end: End) -> (String, String) {
    match end {
        End::Done { method, what } => (method, what),
        End::Failed { .. } => panic!("{end:?}"),
    }
}
