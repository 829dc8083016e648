//! Seat booking as objects: a seat is held for a while, and then confirmed or released.

use raft_kv_sdk::prelude::*;

/// One show.
#[object(name = "seats", events = Change)]
pub struct Show {
    sold: u32,
    seats: Table<String, Seat>,
}

#[stored]
struct Seat {
    who: String,
    token: Uuid,
    is_sold: bool,
}

/// What watchers of a show see.
#[stored]
#[derive(Debug, PartialEq)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Change {
    Held { seat: String, until: DateTime<Utc> },
    Sold { seat: String },
    Released { seat: String },
}

/// Why a booking is refused.
#[derive(Refusal)]
pub enum Refused {
    /// Another guest holds the seat, or has bought it.
    #[refusal(Conflict, "{seat} is taken")]
    Taken { seat: String },
    /// The hold has timed out, or never existed.
    #[refusal(NotFound, "{seat} is not held")]
    NotHeld { seat: String },
    /// The token is not that of the hold.
    #[refusal(Forbidden, "this is not your hold")]
    WrongToken,
}

#[methods]
impl Show {
    /// Holds a seat for `seconds`, 300 by default, and returns the token that confirms it.
    pub fn hold(
        &mut self,
        cx: &Cx,
        seat: String,
        who: String,
        seconds: Option<u32>,
    ) -> Result<Uuid, Refused> {
        ensure!(!self.seats.contains(&seat), Refused::Taken { seat });
        let token = cx.uuid();
        let until = cx.now() + TimeDelta::seconds(seconds.unwrap_or(300).into());
        self.seats.insert(&seat, Seat { who, token, is_sold: false });
        cx.timer(&seat).at(until).release(seat.clone());
        cx.emit(Change::Held { seat, until });
        Ok(token)
    }

    /// Buys a held seat.
    pub fn confirm(&mut self, cx: &Cx, seat: String, token: Uuid) -> Result<(), Refused> {
        let held = self.seats.edit(&seat).filter(|held| !held.is_sold);
        let Some(mut held) = held else { return Err(Refused::NotHeld { seat }) };
        ensure!(held.token == token, Refused::WrongToken);
        held.is_sold = true;
        self.sold += 1;
        cx.timer(&seat).cancel();
        info!(cx, "{seat} of {} is sold to {}", cx.key(), held.who);
        cx.emit(Change::Sold { seat });
        Ok(())
    }

    #[timer]
    fn release(&mut self, cx: &Cx, seat: String) {
        self.seats.remove(&seat);
        cx.emit(Change::Released { seat });
    }

    /// The seats that are held or sold, in order.
    pub fn taken(&self) -> Vec<String> {
        self.seats.keys().collect()
    }

    /// The guest who holds a seat, or has bought it.
    pub fn guest(&self, seat: String) -> Option<String> {
        self.seats.get(&seat).map(|seat| seat.who)
    }

    /// The number of seats that are sold.
    pub fn sold(&self) -> u32 {
        self.sold
    }

    /// Removes the show with all its bookings.
    pub fn cancel(&mut self, cx: &Cx) {
        cx.delete();
    }
}
