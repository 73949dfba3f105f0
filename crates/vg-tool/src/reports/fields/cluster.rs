//! The report fields that LVM2 lacks. Some show the cluster's records of mirror copies and disks. The others say why
//! this host could not activate a volume, which cluster-setup asks before it takes a group over.

use super::Kind::{Flag, Number, Text};
use super::{Field, field, flag, number, or_undefined, text};
use crate::devices::{limits, unmappable};

#[rustfmt::skip]
pub const OBSTACLES: &[Field] = &[
    field("excluded_here", "Excluded", Flag(&["excluded"]), "volume_list keeps it from this host",
        |row| flag(!limits::may_activate(&row.report.session.conf, row.vg()?, row.lv?))),
    field("unmapped_lv", "UnmappedLV", Text, "a volume of its family that only LVM2 activates",
        |row| text(unmappable(row.vg()?, row.lv?)?.member.name.as_str())),
    field("unmapped_type", "UnmappedType", Text, "the type of that volume",
        |row| text(unmappable(row.vg()?, row.lv?)?.kind)),
];

#[rustfmt::skip]
pub const COPY: &[Field] = &[
    field("copy_state", "Copy", Text, "current (in sync) or old (stale)", |row| text(row.copy_record()?.state.word())),
    field("copy_since", "CopySince", Text, "since when it has that state",
        |row| text(nines_proto::ctl::utc(row.copy_record()?.since))),
    field("copy_filled", "Filled%", Number, "progress of its resync, in percent",
        |row| or_undefined("", || number(row.copy_record()?.percent()?))),
];

pub const DISK: &[Field] =
    &[field("pv_host", "Host", Text, "the node that exports it", |row| text(row.report.records.host(row.found()?)))];
