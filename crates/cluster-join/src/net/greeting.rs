//! Encodes the greeting, with which a node introduces itself when a session opens. It travels in the session's
//! handshake, which has room for only [`MAX_HELLO`] bytes.

use cluster_engine::peer::Hello;
use nines_proto::session::MAX_HELLO;

/// The bytes of a greeting. In a large cluster there is no room for long lists of leftovers and programs. They are only
/// read by people, so they are shortened. One entry of each stays, because a list that is not empty keeps a host out.
pub fn encode(hello: &Hello) -> serde_json::Result<Vec<u8>> {
    let mut hello = hello.clone();
    loop {
        let bytes = serde_json::to_vec(&hello)?;
        let longer =
            if hello.leftovers.len() > hello.outliving.len() { &mut hello.leftovers } else { &mut hello.outliving };
        if bytes.len() <= MAX_HELLO || longer.len() <= 1 {
            return Ok(bytes);
        }
        longer.pop();
    }
}

#[cfg(test)]
mod tests {
    use cluster_conf::MAX_NODES;
    use cluster_engine::peer::{MAX_LEFTOVER, MAX_LEFTOVERS};
    use serde_json::{Map, json};

    use super::*;

    #[test]
    fn the_greeting_of_the_largest_cluster_fits_with_any_leftovers() {
        let ids = (1..=MAX_NODES).collect::<Vec<_>>();
        let uuid = "0".repeat(36);
        let each =
            |value: serde_json::Value| ids.iter().map(|id| (id.to_string(), value.clone())).collect::<Map<_, _>>();
        let hello = json!({"protocol": 1, "cluster": "xen", "config_version": 100, "node": 1, "incarnation": 100,
            "boot": uuid, "store": uuid, "voters": ids, "learners": [], "nodes": ids, "voting": ids, "forced": [0, 0],
            "last": 1_000_000, "commit": 1_000_000, "known": each(json!([100, uuid])), "boots": each(json!(uuid))});
        let mut hello: Hello = serde_json::from_value(hello).unwrap();
        hello.leftovers = vec!["the domain web".into(); MAX_LEFTOVERS];
        assert_eq!(Hello::decode(&encode(&hello).unwrap()).unwrap(), hello);

        for letter in ["v", "\""] {
            hello.leftovers = vec![letter.repeat(MAX_LEFTOVER); MAX_LEFTOVERS];
            hello.outliving = vec!["pid 4000000 (clvm-lock)".into(); MAX_LEFTOVERS];
            assert!(serde_json::to_vec(&hello).unwrap().len() > MAX_HELLO);
            let bytes = encode(&hello).unwrap();
            let sent = Hello::decode(&bytes).unwrap();
            assert!(bytes.len() <= MAX_HELLO && !sent.leftovers.is_empty() && !sent.outliving.is_empty());
            assert_eq!((&sent.known, &sent.boots), (&hello.known, &hello.boots));
        }
    }
}
