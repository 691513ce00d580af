//! The ways in which a simulated link can fail, and what each does to the data on it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::{Link, Net, Piece, World};

/// What was lost or held up is sent again after this time.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
/// Largest write that passes a link which drops large packets.
const SMALL_BYTES_MAX: usize = 1200;
/// A narrow link rounds sizes up to this, because the length of a signature does not follow the seed.
const SIZE_STEP: usize = 128;

impl World {
    /// When something that is sent now arrives.
    pub(super) fn arrival(&mut self, from: IpAddr, to: IpAddr) -> Duration {
        let link = self.slow.get(&(from, to)).copied().unwrap_or(self.link);
        let (least, most) = link.delay;
        let spread = most.saturating_sub(least).as_micros() as u64 + 1;
        let mut at = self.now + least + Duration::from_micros(self.random() % spread);
        while self.random() % 1000 < u64::from(link.loses.min(900)) {
            at += RETRANSMIT_DELAY;
        }
        at
    }

    /// What is due on its way from an end of a connection, unless the link is cut: that is tried again.
    pub(super) fn is_through(&mut self, ends: [SocketAddr; 2], end: usize, at: &mut Duration) -> bool {
        if *at > self.now {
            return false;
        }
        let from = ends[end].ip();
        let to = ends[1 - end].ip();
        let is_dropped = |port| self.dropped.contains(&(ends[0].ip(), (ends[1].ip(), port).into()));
        let is_dropped = is_dropped(0) || is_dropped(ends[1].port());
        // What was sent before the sender lost its power arrives.
        if is_dropped || self.cut.contains(&(from, to)) || self.dark.contains(&to) {
            *at = self.now + RETRANSMIT_DELAY + Duration::from_micros(self.random() % 100_000);
            return false;
        }
        true
    }

    /// True once `piece` of connection `id` has had its time on a narrow link. Else `at` is the next try.
    pub(super) fn has_turn(
        &mut self,
        id: u64,
        link: (IpAddr, IpAddr),
        piece: &Piece,
        at: &mut Duration,
    ) -> bool {
        if self.small_only.contains(&link) && matches!(piece, Piece::Octets(it) if it.len() > SMALL_BYTES_MAX)
        {
            *at = self.now + RETRANSMIT_DELAY;
            return false;
        }
        let (Some(&(rate, idle_at)), Piece::Octets(octets)) = (self.rates.get(&link), piece) else {
            return true;
        };
        if self.carried.remove(&(id, link.1)) {
            return true;
        }
        if self.now < idle_at {
            // Chance decides which of the waiting connections is next.
            *at = idle_at + Duration::from_micros(self.random() % 20_000);
            return false;
        }
        let bytes = octets.len().next_multiple_of(SIZE_STEP) as u64;
        let time = Duration::from_micros(bytes * 1_000_000 / rate);
        *at = self.now + time;
        self.rates.insert(link, (rate, *at));
        self.carried.insert((id, link.1));
        false
    }
}

impl Net {
    /// Nothing goes from one host to another any more, until [`Net::mend`].
    pub fn cut(&self, from: IpAddr, to: IpAddr) {
        self.world().cut.insert((from, to));
    }

    /// So many octets may be on their way from one host to another, or unread there, on each connection.
    pub fn narrow(&self, from: IpAddr, to: IpAddr, window: usize) {
        self.world().windows.insert((from, to), window);
    }

    /// New connections from one host to another are refused at once, as by a packet filter that rejects.
    pub fn refuse(&self, from: IpAddr, to: IpAddr) {
        self.world().refused.insert((from, to));
    }

    /// Drops the traffic of the connections that `from` makes to `to`, old ones too. Port 0 means all.
    pub fn drop_calls(&self, from: IpAddr, to: SocketAddr) {
        self.world().dropped.insert((from, to));
    }

    /// Drops large packets from one host to another, as a wrong MTU does.
    pub fn drop_large(&self, from: IpAddr, to: IpAddr) {
        self.world().small_only.insert((from, to));
    }

    /// Limits the bytes per second from one host to another. All their connections share that rate.
    pub fn limit_rate(&self, from: IpAddr, to: IpAddr, bytes_per_s: u64) {
        self.world().rates.insert((from, to), (bytes_per_s, Duration::ZERO));
    }

    /// All links are as they were made.
    pub fn mend(&self) {
        let mut world = self.world();
        world.cut.clear();
        world.refused.clear();
        world.slow.clear();
        world.windows.clear();
        world.dropped.clear();
        world.small_only.clear();
        world.carried.clear();
        world.rates.clear();
    }

    /// What goes from one host to another is treated like this.
    pub fn slow(&self, from: IpAddr, to: IpAddr, link: Link) {
        self.world().slow.insert((from, to), link);
    }
}
