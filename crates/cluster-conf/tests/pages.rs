//! Checks every example of a cluster.conf in the manual pages and the tests.

use std::path::Path;

use cluster_conf::check::{Severity, check};

/// The texts from `<cluster ` to `</cluster>` in a file, with the escapes of mdoc removed.
fn examples(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut rest = text;
    while let Some(begin) = rest.find("<cluster ") {
        rest = &rest[begin..];
        let Some(end) = rest.find("</cluster>") else { break };
        let (one, behind) = rest.split_at(end + "</cluster>".len());
        rest = behind;
        // Skips a text with `$` or `%`: it is a template that a script fills in.
        if !one.contains(['$', '%']) && one.lines().count() > 1 {
            found.push(one.replace("\\(dq", "\"").replace("\\e", "\\"));
        }
    }
    found
}

#[test]
fn no_example_has_an_error() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut count = 0;
    for folder in ["man", "tests/cluster", "tests/lab", "tests/lib", "tests/node", "tests/xen", "scripts"] {
        let Ok(entries) = std::fs::read_dir(top.join(folder)) else { continue };
        for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
            let Ok(text) = std::fs::read_to_string(entry.path()) else { continue };
            for example in examples(&text) {
                let report = check(&example, None);
                let errors: Vec<_> =
                    report.findings.iter().filter(|finding| finding.severity == Severity::Error).collect();
                assert!(errors.is_empty(), "{}: {errors:#?}\n{example}", entry.path().display());
                count += 1;
            }
        }
    }
    assert!(count >= 2, "cluster.conf.5 alone has two examples, but {count} were found");
}
