//! Runs a command on the host that has its volume active, because only that host can change the volume's devices. The
//! vg-keeper there runs vg-tool, and sends back what it has printed.

use std::io::Write;
use std::time::{Duration, Instant};

use lvm2_format::Lv;
use nines_proto::ctl::{Client, ClientError, KeyOwner, Mode};
use nines_proto::records::{Answer, Order, keys};

use crate::args::stop::{OK, Result, Stop};
use crate::changes::opened::Opened;
use crate::changes::ranges;
use crate::changes::session::Session;

/// The timeouts for the other host to start and to finish the command. It may wait a minute for the group's lock.
const START_TIMEOUT: Duration = Duration::from_secs(20);
const FINISH_TIMEOUT: Duration = Duration::from_secs(180);
/// The options that apply only to this host, and so are not forwarded.
const LOCAL_OPTIONS: &[&str] = &["config", "devices", "driverloaded", "nolocking"];

/// Returns the locked group if this host can change the volume's devices. Otherwise forwards the command, with this
/// volume and these `devices`, to the host that has the volume active, and returns `None`.
///
/// # Errors
/// Several hosts have the volume active, or the command has failed on the other host.
pub fn unless_here(session: &Session, mut opened: Opened, lv: &Lv, devices: &[String]) -> Result<Option<Opened>> {
    let vg = opened.vg();
    let name = format!("{}/{}", vg.name, lv.name);
    let others = opened.other_holders(lv)?;
    let host = match &others[..] {
        [] => return Ok(Some(opened)),
        [host] if !session.has_devices(&vg, lv)? => host,
        _ => return Err(Stop::failed(format_args!("Logical volume {name} is active on {} too.", others.join(", ")))),
    };
    let mut args = vec![session.command.to_owned(), "--yes".into()];
    args.extend(session.options.words(LOCAL_OPTIONS).chain(["--".into(), name.clone()]));
    for (path, extents) in devices.iter().map(|text| ranges::split(text)) {
        args.push(format!("{}:{extents}", vg.pvs[ranges::disk(&opened, path)?].id));
    }
    drop(opened);
    let answer = ask(&(keys::orders(host) + &vg.id_of(lv)), &Order { args, ..Order::default() })
        .map_err(|error| Stop::failed(format_args!("{name} is active on {host}: {}", error.with_causes())))?;
    let answer = answer.map_err(|why| {
        Stop::failed(format_args!("{name} is active on {host}, whose vg-keeper {why}."))
            .then(format_args!("Run this command on {host}."))
    })?;
    // Print the other host's output directly, because its lines are already indented.
    let lines = |text: &str| text.lines().map(|line| format!("{}\n", nines_cli::clean(line))).collect::<String>();
    let _ = nines_cli::stdout().write_all(lines(&answer.stdout).as_bytes());
    eprint!("{}", lines(&answer.stderr));
    if answer.status == OK {
        return Ok(None);
    }
    Err(Stop::new(answer.status, format_args!("The command ran on {host}, which has {name} active.")))
}

/// Sends a command (an "order") through the cluster key `key` to another host's vg-keeper, and waits for the answer.
/// The inner error says why there was no answer, in words that follow "vg-keeper".
///
/// # Errors
/// cluster-join does not answer.
pub fn ask(key: &str, order: &Order) -> std::result::Result<std::result::Result<Answer, &'static str>, ClientError> {
    let mut client = Client::connect(None)?;
    let wait_ms = u64::try_from(FINISH_TIMEOUT.as_millis()).ok();
    client.lock(key, Mode::Ex, wait_ms, &order.args.join(" ").chars().take(60).collect::<String>())?;
    client.put(key, &serde_json::to_string(order).unwrap_or_default(), None, KeyOwner::Cluster)?;
    let began = Instant::now();
    loop {
        let (revision, Some(entry)) = client.current_key(key)? else { return Ok(Err("has dropped the command")) };
        let now: Order = serde_json::from_str(&entry.value).unwrap_or_default();
        let left = if now.taken { FINISH_TIMEOUT } else { START_TIMEOUT }.saturating_sub(began.elapsed());
        if now.answer.is_some() || left.is_zero() {
            // If the key has changed meanwhile, vg-keeper has just taken or answered the order.
            match client.replace(key, None, entry.revision) {
                Err(ClientError::Refused(_)) if now.answer.is_none() => continue,
                _ if now.taken => return Ok(now.answer.ok_or("has not reported the command's result")),
                _ => return Ok(Err("does not run")),
            }
        }
        match client.watch(key, revision, Some(left)) {
            Ok(_) | Err(ClientError::Slow { .. }) => {}
            Err(error) => return Err(error),
        }
    }
}
