//! Writes the page and the metrics into files, for a web server and for Prometheus.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::Context;
use nines_proto::ctl::Client;
use nines_sys::file::replace;

use super::survey::Survey;
use super::{metrics, page};

/// Writes the files that the command line asks for. If cluster-join does not answer, the files say so, and this
/// function returns an error too.
pub fn write(socket: Option<&Path>, html: Option<&PathBuf>, prometheus: Option<&PathBuf>) -> anyhow::Result<()> {
    let now = nines_cli::now();
    let survey = match Client::connect(socket) {
        Ok(mut client) => Survey::take(&mut client, now),
        Err(error) => Err(error.into()),
    };
    if let Some(path) = html {
        let page = match &survey {
            Ok(survey) => page::html(survey),
            Err(error) => page::trouble(&format!("{error:#}."), now),
        };
        put(path, &page)?;
    }
    if let Some(path) = prometheus {
        put(path, &metrics::text(survey.as_ref().ok()))?;
    }
    survey.map(drop)
}

/// Writes `text` to a file, or to standard output if `path` is `-`. A reader of the file sees either the whole old text
/// or the whole new one.
fn put(path: &Path, text: &str) -> anyhow::Result<()> {
    if path == Path::new("-") {
        let mut out = nines_cli::stdout();
        out.write_all(text.as_bytes())?;
        return Ok(out.flush()?);
    }
    replace(path, 0o644, |file| file.write_all(text.as_bytes())).with_context(|| path.display().to_string())
}
