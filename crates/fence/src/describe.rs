//! Asks a fence agent for its metadata, the XML that describes its options and actions, and caches the result.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::agent::{Agents, Cached, CallError};
use crate::metadata::{DocumentError, Metadata};

/// How long an agent may take to print its metadata.
const METADATA_TIMEOUT: Duration = Duration::from_secs(20);
/// How many bytes of a script are searched for signs that it knows the action `metadata`.
const MAX_SCRIPT: u64 = 1 << 20;

/// Why there is no metadata.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    #[error(transparent)]
    Call(#[from] CallError),
    /// The agent has failed. The text says how.
    #[error("{0}")]
    Refused(String),
    /// The agent of this name was not asked, because that would not be safe.
    #[error("{0} is a script without metadata: any request might make it switch a node off")]
    Silent(String),
    #[error("{agent}: metadata: {source}")]
    Document { agent: String, source: DocumentError },
}

impl Agents {
    /// Asks one of these agents for its metadata.
    ///
    /// # Errors
    /// There is no such agent, it fails, or its output is not metadata.
    pub fn metadata(&self, agent: &str) -> Result<Metadata, MetadataError> {
        if !describes_itself(&self.find(agent)?) {
            return Err(MetadataError::Silent(agent.into()));
        }
        // Old agents read `option`, newer ones `action`. Some accept this action only on the command line.
        let options = ["option", "action"].map(|name| (name.to_owned(), "metadata".to_owned()));
        let mut reply = self.call(agent, &[], &options, METADATA_TIMEOUT)?;
        if reply.code != Some(0) || Metadata::parse(&reply.output).is_err() {
            reply = self.call(agent, &["-o", "metadata"], &[], METADATA_TIMEOUT)?;
        }
        if reply.code != Some(0) {
            return Err(MetadataError::Refused(reply.ending));
        }
        let parsed = if reply.cut { Err(DocumentError::Long) } else { Metadata::parse(&reply.output) };
        parsed.map_err(|source| MetadataError::Document { agent: agent.into(), source })
    }

    /// Returns the metadata of an agent from the cache. Runs the agent again only if its program file has changed.
    ///
    /// # Errors
    /// There is no such agent, it fails, or its output is not metadata. Errors are not cached.
    pub fn describe(&self, agent: &str) -> Result<Arc<Metadata>, MetadataError> {
        let path = self.find(agent)?;
        let modified = path.metadata().and_then(|file| file.modified()).ok();
        if let Some(cached) = self.cache().get(&path)
            && cached.modified == modified
        {
            return Ok(Arc::clone(&cached.metadata));
        }
        let metadata = Arc::new(self.metadata(agent)?);
        self.cache().insert(path, Cached { modified, metadata: Arc::clone(&metadata) });
        Ok(metadata)
    }
}

/// Whether it is safe to ask this program for metadata. A script that does not know the action would do its default
/// one, such as a reboot. So a script must mention `metadata` or the library of the fence-agents package. Compiled
/// programs are trusted.
fn describes_itself(path: &Path) -> bool {
    let mut text = Vec::new();
    // Treat an unreadable file as safe: the attempt to start it then fails with a better message.
    let read = File::open(path).and_then(|file| file.take(MAX_SCRIPT).read_to_end(&mut text));
    let text = String::from_utf8_lossy(&text);
    let is_script = text.starts_with("#!");
    read.is_err() || !is_script || text.contains("metadata") || text.contains("fencing")
}
