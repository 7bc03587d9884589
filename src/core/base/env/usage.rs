//! The CPU time and memory that processes and the machine use, from `/proc` or else from `ps`.

use super::platform::{is_linux, ps, read_kernel_file};
use rustix::time::{ClockId, clock_gettime};
use std::fs;
use std::time::Duration;

/// The ticks per second in which `/proc` reports CPU time.
const TICKS_PER_SECOND: u64 = 100;

/// The resources that a process has used.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time since its start, in ms, to the nearest ten.
    pub cpu_ms: u64,
    /// Its current resident memory.
    pub resident_bytes: u64,
}

/// The usage of the process with this id, or of this process for `None`. Returns `None` if there is
/// no such process.
#[must_use]
pub fn of(process: Option<u32>) -> Option<Usage> {
    if !is_linux() {
        return from_ps(process.unwrap_or_else(std::process::id));
    }
    let folder = process.map_or_else(|| "/proc/self".to_owned(), |id| format!("/proc/{id}"));
    let stat = fs::read_to_string(format!("{folder}/stat")).ok()?;
    let status = fs::read_to_string(format!("{folder}/status")).ok()?;
    Some(Usage { cpu_ms: cpu_ms(&stat)?, resident_bytes: resident_bytes(&status)? })
}

fn from_ps(process: u32) -> Option<Usage> {
    let (time, kib) = ps(process, ["time", "rss"])?;
    Some(Usage {
        cpu_ms: parse_cpu_time_ms(&time)?,
        resident_bytes: kib.parse::<u64>().ok()? * 1024,
    })
}

/// Reads `[[DAYS-]HOURS:]MINUTES:SECONDS[.FRACTION]`.
fn parse_cpu_time_ms(time: &str) -> Option<u64> {
    let parts = time.rsplit([':', '-']).zip([1e3, 60e3, 3_600e3, 86_400e3]);
    parts.map(|(part, ms)| Some((part.parse::<f64>().ok()? * ms).round() as u64)).sum()
}

/// This process's anonymous resident memory. That leaves out mapped files such as the program's
/// code, which the kernel can take back. Only Linux reports it.
pub fn anonymous_bytes() -> Option<u64> {
    field_bytes(&read_kernel_file("/proc/self/status")?, "RssAnon:")
}

/// How many descriptors this process has open, and how many it may have.
pub fn descriptors() -> Option<(u64, u64)> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current?;
    // Since Linux 6.2 the directory's size is the count, which needs no free descriptor.
    let folder = if is_linux() { "/proc/self/fd" } else { "/dev/fd" };
    let open = match if is_linux() { fs::metadata(folder).ok()?.len() } else { 0 } {
        0 => fs::read_dir(folder).map_or(limit, |entries| entries.count() as u64),
        count => count,
    };
    Some((open, limit))
}

/// The used and the available bytes of the file system at `path`, as `df` counts them: blocks that
/// are reserved for root are in neither.
pub fn disk(path: &std::path::Path) -> Option<(u64, u64)> {
    let stat = rustix::fs::statvfs(path).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stat.f_frsize);
    Some((bytes(stat.f_blocks.saturating_sub(stat.f_bfree)), bytes(stat.f_bavail)))
}

/// The user and system time in a `stat` file. Fields are counted from the end of the program's
/// name, which may contain any character.
fn cpu_ms(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut ticks = || fields.next()?.parse::<u64>().ok();
    Some((ticks()? + ticks()?) * 1000 / TICKS_PER_SECOND)
}

fn resident_bytes(status: &str) -> Option<u64> {
    field_bytes(status, "VmRSS:")
}

/// Reads the line that begins with `name`, and converts its value from kB to bytes.
fn field_bytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

/// The machine's available memory, or `None` if the kernel does not report it.
#[must_use]
pub fn free_memory_bytes() -> Option<u64> {
    field_bytes(&read_kernel_file("/proc/meminfo")?, "MemAvailable:")
}

/// The least of the machine's memory, and the limits of this process and of its control groups.
pub fn memory_limit_bytes() -> Option<u64> {
    use rustix::process::{Resource, getrlimit};
    let machine = read_kernel_file("/proc/meminfo")
        .map_or_else(physical_bytes, |text| field_bytes(&text, "MemTotal:"));
    let process = [Resource::As, Resource::Data].map(|resource| getrlimit(resource).current);
    [machine, control_group_limit(&read_kernel_file)].into_iter().chain(process).flatten().min()
}

#[expect(unsafe_code, reason = "neither std nor rustix has `sysconf`")]
fn physical_bytes() -> Option<u64> {
    // SAFETY: it takes any number, and touches no memory.
    let value = |name| u64::try_from(unsafe { libc::sysconf(name) }).ok();
    value(libc::_SC_PHYS_PAGES)?.checked_mul(value(libc::_SC_PAGESIZE)?)
}

/// The lowest memory limit of this process's control groups. A container may see its own group as
/// the root, so a file may be missing at any level.
fn control_group_limit(read: &dyn Fn(&str) -> Option<String>) -> Option<u64> {
    let limit = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (mount, file) = match controllers {
            "" => ("", "memory.max"),
            "memory" => ("/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let levels = std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0));
        let texts =
            levels.filter_map(|level| read(&format!("/sys/fs/cgroup{mount}{level}/{file}")));
        texts.filter_map(|text| text.trim().parse::<u64>().ok()).min()
    };
    read("/proc/self/cgroup")?.lines().filter_map(limit).min()
}

/// CPU time of the calling thread.
pub fn thread_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// CPU time of this process.
pub fn process_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// CPU time of the whole machine since it started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Machine {
    /// The ticks in which the CPUs were busy.
    pub busy_ticks: u64,
    /// All ticks, busy or idle.
    pub all_ticks: u64,
}

/// The machine's CPU time so far, or `None` if the kernel does not report it.
#[must_use]
pub fn of_machine() -> Option<Machine> {
    let text = read_kernel_file("/proc/stat")?;
    let fields = text.lines().next()?.strip_prefix("cpu ")?.split_whitespace();
    // The first eight fields are user, nice, system, idle, iowait, irq, softirq and steal. The
    // guest times after them are skipped, because user and nice already include them.
    let ticks: Vec<u64> = fields.take(8).filter_map(|field| field.parse().ok()).collect();
    let all_ticks = ticks.iter().sum();
    let idle_ticks: u64 = ticks.iter().skip(3).take(2).sum();
    Some(Machine { busy_ticks: all_ticks - idle_ticks, all_ticks })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_any_enclosing_control_group_counts() {
        let limit = |groups: &str| {
            control_group_limit(&|path| {
                let text = match path {
                    "/proc/self/cgroup" => groups,
                    "/sys/fs/cgroup/pod/app/memory.max" => "max\n",
                    "/sys/fs/cgroup/pod/memory.max" => "2000\n",
                    "/sys/fs/cgroup/memory/memory.limit_in_bytes" => "1000\n",
                    _ => return None,
                };
                Some(text.to_owned())
            })
        };
        let groups = ["0::/pod/app\n", "5:cpu:/\n4:memory:/docker/1\n", "0::/\n"];
        assert_eq!(groups.map(limit), [Some(2000), Some(1000), None]);
    }

    #[test]
    fn a_program_may_be_called_anything() {
        let stat = "7 (a ) (b) S 1 7 7 0 -1 4194560 1 0 0 0 150 25 0 0 20 0 1 0 5 1 1";
        assert_eq!(cpu_ms(stat), Some(1750));
        assert_eq!(resident_bytes("Name:\tx\nVmRSS:\t    12 kB\n"), Some(12 * 1024));
    }

    #[test]
    fn the_times_of_ps_are_read_as_macos_and_linux_print_them() {
        let times = ["0:01.57", "125:00.00", "01:02:03", "2-00:00:01", "-"];
        let ms = [Some(1_570), Some(7_500_000), Some(3_723_000), Some(172_801_000), None];
        assert_eq!(times.map(parse_cpu_time_ms), ms);
    }

    #[test]
    fn this_process_and_its_machine_are_known() {
        let usage = of(None).expect("Linux tells");
        assert!((1_000_000..1_000_000_000_000).contains(&usage.resident_bytes), "{usage:?}");
        assert_eq!(of(Some(u32::MAX)), None);
        let machine = of_machine().expect("Linux tells");
        assert!(machine.busy_ticks > 0 && machine.busy_ticks <= machine.all_ticks, "{machine:?}");
    }
}
