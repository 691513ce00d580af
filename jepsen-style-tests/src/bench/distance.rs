//! A long line on loopback: passes TCP on, each way after a delay.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// Reads that may be on their way in one direction.
const IN_TRANSIT_MAX: usize = 256;

/// Returns an address that is `round_trip` away from `target`, until the process ends.
pub(super) fn away_from(target: String, round_trip: Duration) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?.to_string();
    spawn(move || {
        for near in listener.incoming().flatten() {
            let target = target.clone();
            spawn(move || {
                sleep(round_trip); // TCP's handshake.
                let far = TcpStream::connect(target)?;
                let back = (far.try_clone()?, near.try_clone()?);
                spawn(move || pass(back.0, back.1, round_trip / 2));
                pass(near, far, round_trip / 2)
            });
        }
    });
    Ok(address)
}

fn pass(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (line, arrivals) = mpsc::sync_channel::<(Instant, Vec<u8>)>(IN_TRANSIT_MAX);
    spawn(move || {
        for (due, bytes) in arrivals {
            sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Write)
    });
    let mut buffer = vec![0; 1 << 16];
    while let count @ 1.. = from.read(&mut buffer)? {
        line.send((Instant::now() + delay, buffer[..count].into())).map_err(io::Error::other)?;
    }
    Ok(())
}
