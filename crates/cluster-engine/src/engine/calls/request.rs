//! Validates a request, and finds the lock, key or node that it names.

use nines_proto::ctl::{MAX_KEY, MAX_NOTE, MAX_RESOURCE, MAX_SESSION, MAX_VALUE, Request, VALUE_DIGITS};

use crate::state::Op;

/// The lock, key or node that the request is about, if it is about one.
pub(super) fn subject(request: &Request) -> Option<&str> {
    match request {
        Request::Put { key, .. } | Request::Delete { key, .. } | Request::Get { key, .. } => Some(key),
        Request::Fence { node, .. }
        | Request::FenceAck { node, .. }
        | Request::FenceTest { node, .. }
        | Request::Unfence { node } => Some(node),
        _ => resource(request),
    }
}

fn resource(request: &Request) -> Option<&str> {
    match request {
        Request::Lock { resource, .. }
        | Request::Convert { resource, .. }
        | Request::Unlock { resource, .. }
        | Request::Offer { resource, .. }
        | Request::Accept { resource, .. }
        | Request::Retract { resource, .. } => Some(resource),
        _ => None,
    }
}

/// The lock, key or node that a call is about, for use in an error message.
pub(crate) fn about(op: &Op) -> &str {
    match op {
        Op::Lock { resource, .. }
        | Op::Convert { resource, .. }
        | Op::Unlock { resource, .. }
        | Op::Offer { resource, .. }
        | Op::Accept { resource, .. }
        | Op::Retract { resource, .. }
        | Op::Withdraw { resource, .. } => resource,
        Op::Put { key, .. } | Op::Delete { key, .. } | Op::Get { key } => key,
        Op::Keys { prefix } if prefix.is_empty() => "keys",
        Op::Keys { prefix } => prefix,
        Op::Fence { name, .. }
        | Op::FenceAck { name, .. }
        | Op::FenceTest { name, .. }
        | Op::Unfence { name, .. }
        | Op::Restarts { name, .. }
        | Op::Armed { name, .. } => name,
        Op::Configure { .. } | Op::Stored(_) | Op::ConfirmsGrace { .. } | Op::Leave(_) => "cluster.conf",
        Op::Close { .. } | Op::FenceTested { .. } => "this call",
    }
}

/// Why the request is malformed, or `None` if it is valid.
pub(crate) fn invalid(request: &Request) -> Option<String> {
    match request {
        Request::Put { key, .. } | Request::Delete { key, .. } | Request::Get { key, .. }
            if key.is_empty() || is_no_key(key) =>
        {
            Some(format!("`{key}' is not a key: 1 to {MAX_KEY} bytes, no blanks"))
        }
        Request::Keys { prefix, .. } | Request::Watch { prefix, .. } if is_no_key(prefix) => {
            Some(format!("`{prefix}' is not a valid key prefix: up to {MAX_KEY} bytes, no blanks"))
        }
        Request::Put { key, value, .. } if value.len() > MAX_VALUE => {
            Some(format!("{key}: the value has {} bytes, and the limit is {MAX_VALUE}", value.len()))
        }
        _ => invalid_lock(request),
    }
}

fn is_no_key(text: &str) -> bool {
    text.len() > MAX_KEY || has_blank_or_control(text)
}

fn has_blank_or_control(text: &str) -> bool {
    text.chars().any(|c| c.is_control() || c == ' ')
}

fn invalid_lock(request: &Request) -> Option<String> {
    let resource = resource(request)?;
    if resource.is_empty() || resource.len() > MAX_RESOURCE || has_blank_or_control(resource) {
        return Some(format!("`{resource}' is not a resource name: 1 to {MAX_RESOURCE} bytes, no blanks"));
    }
    if let Request::Lock { session: Some(session), .. }
    | Request::Convert { session: Some(session), .. }
    | Request::Unlock { session: Some(session), .. } = request
        && (session.is_empty() || session.len() > MAX_SESSION || has_blank_or_control(session))
    {
        return Some(format!("{resource}: `{session}' is not a session's name: 1 to {MAX_SESSION} bytes, no blanks"));
    }
    if let Request::Convert { value: Some(value), .. } | Request::Unlock { value: Some(value), .. } = request
        && (value.len() != VALUE_DIGITS || !value.bytes().all(|byte| byte.is_ascii_hexdigit()))
    {
        return Some(format!("{resource}: a value block has {VALUE_DIGITS} hexadecimal digits"));
    }
    if let Request::Lock { note, .. } = request
        && (note.len() > MAX_NOTE || note.chars().any(char::is_control))
    {
        return Some(format!("{resource}: the note is longer than {MAX_NOTE} bytes or has control characters"));
    }
    None
}
