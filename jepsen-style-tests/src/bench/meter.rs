//! Reads what processes have used, and sums up repeated runs.

use std::fs::read_to_string;
use std::time::{Duration, Instant};

/// Returns the fields of `/proc/PID/stat` from the process's state on.
fn stat(pid: &str) -> Option<Vec<u64>> {
    let text = read_to_string(format!("/proc/{pid}/stat")).ok()?;
    Some(text.rsplit_once(") ")?.1.split(' ').map(|field| field.parse().unwrap_or(0)).collect())
}

/// Sums the processor seconds of `pids` and their children, running or ended.
pub(crate) fn cpu_seconds(pids: &[u32]) -> f64 {
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let ticks = all.filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let pid = name.parse::<u32>().ok()?;
        let fields = stat(&name)?;
        (pids.contains(&pid) || pids.contains(&(fields[1] as u32)))
            .then(|| fields[11..15].iter().sum::<u64>())
    });
    ticks.sum::<u64>() as f64 / 100.0
}

/// Returns the highest peak of resident memory among `pids`, in MiB.
pub(super) fn peak_mib(pids: &[u32]) -> f64 {
    let peak = |pid: &u32| {
        let status = read_to_string(format!("/proc/{pid}/status")).ok()?;
        status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:")?.trim_end_matches("kB").trim().parse().ok())
    };
    pids.iter().filter_map(peak).fold(0.0, f64::max) / 1024.0
}

/// Waits until `pids` use less than a fifth of a core for a second, or ten minutes at most.
pub(super) fn wait_idle(pids: &[u32]) {
    let began = Instant::now();
    let mut before = cpu_seconds(pids);
    while began.elapsed() < Duration::from_secs(600) {
        std::thread::sleep(Duration::from_secs(1));
        let now = cpu_seconds(pids);
        if now - std::mem::replace(&mut before, now) < 0.2 {
            break;
        }
    }
}

/// Returns the median of `values`; not a number if there are none.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    match sorted.len() {
        0 => f64::NAN,
        count => sorted[(count - 1) / 2].midpoint(sorted[count / 2]),
    }
}

/// Writes `value` with about three digits, and commas between thousands.
pub(super) fn figure(value: f64) -> String {
    match value {
        _ if !value.is_finite() => String::new(),
        1e6.. => format!("{},{:03},000", value as u64 / 1_000_000, value as u64 / 1000 % 1000),
        1000.0.. => format!("{},{:03}", value as u64 / 1000, value as u64 % 1000),
        100.0.. => format!("{value:.0}"),
        10.0.. => format!("{value:.1}"),
        _ => format!("{value:.2}"),
    }
}

/// Names the processor and the number of its cores.
pub(super) fn hardware() -> String {
    let info = read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    format!("{cores} cores of {}", model.map_or("an unknown processor", |(_, name)| name))
}
