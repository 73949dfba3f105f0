//! Fits a new length to the stripes of a volume.

use lvm2_edit::{Amount, Shape};

use super::request::Request;
use super::room::Room;
use super::{find, same_size};
use crate::args::stop::{Result, Stop};
use crate::changes::opened::Opened;
use crate::changes::session::Session;

/// Returns the length in whole stripes, and the shape of the new extents if the volume grows.
pub fn fit(session: &Session, opened: &mut Opened, request: &Request, extents: u64) -> Result<(u64, Option<Shape>)> {
    let vg = opened.vg();
    let lv = find(&vg, request)?;
    let old = lv.extents();
    let stripes = request.stripes;
    let is_plain = matches!(lv.kind(), "striped" | "zero" | "error") && vg.root(lv).id == lv.id;
    let is_striped_pool = lv.is_pool() && !stripes.is_virtual();
    if stripes.is_special() && !is_plain && !is_striped_pool {
        return Err(Stop::failed(format_args!(
            "Logical volume {}/{} cannot grow with this type or number of stripes.",
            vg.name, lv.name
        )));
    }
    let grown = if extents > old { Some(stripes.after(session, &vg, Shape::at_end(&vg, lv))?) } else { None };
    let shape = grown.unwrap_or(Shape::Linear);
    let mut new = shape.round(&vg, lv, extents);
    let may_stay = session.options.has("or-less");
    // With `--or-less` or a percentage, the size is only an upper limit.
    let is_percentage = matches!(request.size.amount, Amount::Length(length) if length.is_share());
    if shape.width() > 1 && (may_stay || is_percentage) {
        let room = Room::of(opened, lv, request)?;
        new = new.min(old + request.alloc.striped_room(&vg, Some(lv), shape, &room.within));
    }
    if new != extents {
        let way = if new > extents { "up" } else { "down" };
        session.say.result(format_args!(
            "Rounding size ({extents} extents) {way} to stripe boundary size for segment ({new} extents)."
        ));
        if new == old && !may_stay {
            return Err(same_size(old));
        }
    }
    Ok((new, grown))
}
