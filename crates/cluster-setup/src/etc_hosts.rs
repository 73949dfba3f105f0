//! Edits the text of /etc/hosts, so that each node's name leads to its address in the cluster without a name server.

use std::net::Ipv4Addr;

/// Makes `name` resolve to `ip` and to nothing else, such as Debian's 127.0.1.1. A full name on the same line moves with it,
/// so that `hostname --fqdn` stays the same.
pub fn with_name(text: &str, name: &str, ip: Ipv4Addr) -> String {
    let ip = ip.to_string();
    let is_name = |word: &str| word.eq_ignore_ascii_case(name);
    let mut lines = Vec::new();
    // The names for the new line.
    let mut names = Vec::new();
    let mut resolves_already = name == ip;
    for line in text.lines() {
        let (entry, comment) = line.split_at(line.find('#').unwrap_or(line.len()));
        let words: Vec<&str> = entry.split_ascii_whitespace().collect();
        let has_name = words.iter().skip(1).any(|word| is_name(word));
        if !has_name || words[0] == ip {
            resolves_already |= has_name;
            lines.push(line.to_owned());
            continue;
        }
        let others = words[1..].iter().filter(|word| !is_name(word));
        let (full, kept): (Vec<&str>, Vec<&str>) = others.partition(|word| word.split('.').next().is_some_and(is_name));
        names.extend(full);
        if !kept.is_empty() {
            lines.push(format!("{}\t{} {comment}", words[0], kept.join(" ")).trim_end_matches(' ').to_owned());
        } else if !comment.is_empty() {
            lines.push(comment.to_owned());
        }
    }
    if !resolves_already || !names.is_empty() {
        names.push(name);
        lines.push(format!("{ip}\t{}", names.join(" ")));
    }
    lines.join("\n")
}

/// The addresses of the lines that have none of these names.
pub fn addresses_of_others(text: &str, names: &[&str]) -> Vec<Ipv4Addr> {
    let address = |line: &str| {
        let mut words = line.split('#').next()?.split_ascii_whitespace();
        let ip = words.next()?.parse().ok()?;
        let has_name = words.any(|word| names.iter().any(|name| name.eq_ignore_ascii_case(word)));
        if has_name { None } else { Some(ip) }
    };
    text.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const IP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);

    #[test]
    fn the_name_moves_and_the_rest_stays() {
        let text = "127.0.0.1  localhost\n127.0.1.1\tn1.example.org\tN1\n\n# n1\n192.0.2.1 n1 www n10 # public";
        let wanted = "127.0.0.1  localhost\n\n# n1\n192.0.2.1\twww n10 # public\n10.0.0.1\tn1.example.org n1";
        assert_eq!(with_name(text, "n1", IP), wanted);
        for end in 0..=text.len() {
            let once = with_name(&text[..end], "n1", IP);
            assert_eq!(with_name(&once, "n1", IP), once);
        }
    }

    #[test]
    fn a_node_that_is_named_by_its_address_needs_no_line() {
        assert_eq!(with_name("::1 localhost", "10.0.0.1", IP), "::1 localhost");
    }
}
