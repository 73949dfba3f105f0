//! The key `xen/plan`: which host is to start which domain. The xen-keepers of all hosts follow this one plan, so that
//! they do not compete for the same domain or the same memory.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The pending starts of domains. A host removes a domain from the plan when it has started that domain.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The host that is to start each domain, by the domain's name.
    #[serde(default)]
    pub starts: BTreeMap<String, String>,
    /// Hosts that did not begin to start their domains, and the revision of the last report of each. They get no
    /// domains until their next report.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub silent: BTreeMap<String, u64>,
    #[serde(flatten)]
    pub unknown: Map<String, Value>,
}
