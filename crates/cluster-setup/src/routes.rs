//! Routes for a witness beside the hosts' second link, when the storage network is only a cable between two hosts.

use crate::network::Links;
use crate::plan::Plan;
use crate::survey::Host;

/// Gives such a witness a route to each host's storage address over that host's other one. The host answers there also
/// while its storage card has no carrier.
pub fn plan(plan: &mut Plan, hosts: &[(&Host, &Links)]) {
    for (witness, own) in hosts.iter().filter(|(host, _)| host.is_witness) {
        for (host, theirs) in hosts.iter().filter(|(host, _)| !host.is_witness && (host.is_new || witness.is_new)) {
            let Some(second) = theirs.second.filter(|it| own.address.has(*it) && !own.address.has(theirs.address.ip))
            else {
                continue;
            };
            let [to, over] = [theirs.address.ip, second].map(|ip| ip.to_string());
            if theirs.is_unset || witness.shell.call(&["answers", &to]).is_err() {
                let what = format!("reach {} at {to} over {over}, by /etc/network/if-up.d/fivenines", host.name);
                plan.step(witness, what, &["add_route", &to, &over, &own.card]);
            }
        }
    }
}
