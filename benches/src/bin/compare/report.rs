//! The echo table, and its fields in the summary line.

use std::{
    collections::BTreeMap,
    fmt::{self, Write as _},
    fs,
};

use crate::{
    BoxError,
    args::{Args, Point},
    net::Link,
    process_group::Measurement,
    spread::Spread,
    subject::Subject,
};

/// The measurements of all rounds.
#[derive(Debug, Default)]
pub(crate) struct Report(BTreeMap<(Point, Subject), BTreeMap<usize, Measurement>>);

/// A ratio in the summary: its name, the point, the measured system and the reference system.
type Ratio = (&'static str, Point, Subject, Subject);

/// Ratios of calls or items per second. Higher is better.
const RATIOS: &[Ratio] = &[
    ("c1_vs_raw", point(64, 1), RPCNET, Subject::Raw),
    ("c1_vs_mux", point(64, 1), RPCNET, MUX),
    ("c16_vs_mux", point(64, 16), RPCNET, MUX),
    ("c64_vs_mux", point(64, 64), RPCNET, MUX),
    ("c512_vs_mux", point(64, 512), RPCNET, MUX),
    ("tls64_vs_mux", point(64, 64), Subject::RpcNet(Link::Tls), Subject::Mux(Link::Tls)),
    ("tls512_vs_mux", point(64, 512), Subject::RpcNet(Link::Tls), Subject::Mux(Link::Tls)),
    ("kib1_vs_mux", point(1 << 10, 64), RPCNET, MUX),
    ("kib64_vs_mux", point(64 << 10, 16), Subject::RpcNetBytes, MUX),
    ("vec64k_vs_mux", point(64 << 10, 16), Subject::RpcNetVec, MUX),
    ("kib64_vs_raw", point(64 << 10, 16), Subject::RpcNetBytes, Subject::Raw),
    ("stream_vs_raw", point(64, 1), Subject::Stream, Subject::StreamRaw),
    #[cfg(feature = "peers")]
    ("c1_vs_tarpc", point(64, 1), RPCNET, Subject::Tarpc),
    #[cfg(feature = "peers")]
    ("c1_vs_tonic", point(64, 1), RPCNET, Subject::Tonic),
    #[cfg(feature = "peers")]
    ("c64_vs_tarpc", point(64, 64), RPCNET, Subject::Tarpc),
    #[cfg(feature = "peers")]
    ("c64_vs_tonic", point(64, 64), RPCNET, Subject::Tonic),
    #[cfg(feature = "peers")]
    ("c512_vs_tarpc", point(64, 512), RPCNET, Subject::Tarpc),
    #[cfg(feature = "peers")]
    ("c512_vs_tonic", point(64, 512), RPCNET, Subject::Tonic),
    #[cfg(feature = "peers")]
    ("tls64_vs_tarpc", point(64, 64), Subject::RpcNet(Link::Tls), Subject::Tarpc),
    #[cfg(feature = "peers")]
    ("kib64_vs_tarpc", point(64 << 10, 16), RPCNET, Subject::Tarpc),
    #[cfg(feature = "peers")]
    ("stream_vs_tonic", point(64, 1), Subject::Stream, Subject::StreamTonic),
];

/// The systems in the plot.
const PLOTTED: &[(&str, Subject)] = &[
    ("bare multiplexer", MUX),
    ("RpcNet", RPCNET),
    #[cfg(feature = "peers")]
    ("tarpc", Subject::Tarpc),
    #[cfg(feature = "peers")]
    ("tonic", Subject::Tonic),
];

/// Ratios of processor time per call. Lower is better.
const CPU_RATIOS: &[Ratio] = &[
    ("dispatch_cpu", point(64, 64), Subject::Dispatch, Subject::RoundRobin),
    ("keyed_cpu", point(64, 64), Subject::Keyed, RPCNET),
    ("metrics_cpu", point(64, 64), Subject::RpcNetMetrics, RPCNET),
];

/// Ratios of the 99th latency percentile. Lower is better.
const LATENCY_RATIOS: &[Ratio] =
    &[("slow1_p99_ratio", point(64, 1), Subject::OpenLoopSlow, Subject::OpenLoop)];

const RPCNET: Subject = Subject::RpcNet(Link::Tcp);
const MUX: Subject = Subject::Mux(Link::Tcp);

const fn point(bytes: usize, callers: usize) -> Point {
    Point { bytes, callers }
}

impl Report {
    pub(crate) fn add(&mut self, round: usize, point: Point, subject: Subject, measured: Measurement) {
        self.0.entry((point, subject)).or_default().insert(round, measured);
    }

    pub(crate) fn print(&self, args: &Args) -> Result<(), BoxError> {
        println!("{}", self.table()?);
        if let Some(file) = &args.table {
            fs::write(file, self.csv()?)?;
        }
        if let Some(file) = &args.plot {
            fs::write(file, self.plot()?)?;
        }

        let inverse_cpu_ratio =
            |system: &Measurement, reference: &Measurement| reference.cpu_per_call / system.cpu_per_call;
        println!("cpu: {}", self.ratios(RATIOS, inverse_cpu_ratio).join(" "));
        Ok(())
    }

    /// Returns the fields of the summary line.
    pub(crate) fn summary(&self) -> Vec<String> {
        let rate_ratio = |system: &Measurement, reference: &Measurement| {
            system.calls_per_second / reference.calls_per_second
        };
        let cpu_ratio =
            |system: &Measurement, reference: &Measurement| system.cpu_per_call / reference.cpu_per_call;
        let latency_ratio =
            |system: &Measurement, reference: &Measurement| system.latencies[1] / reference.latencies[1];

        let mut summary = self.ratios(RATIOS, rate_ratio);
        summary.extend(self.ratios(LATENCY_RATIOS, latency_ratio));
        summary.extend(self.ratios(CPU_RATIOS, cpu_ratio));
        summary.extend(self.idle_bytes().map(|bytes| format!("idle_conn_bytes={bytes:.0}")));
        summary
    }

    /// Returns the data of the plot: calls of 64 bytes per second, by number of callers.
    fn plot(&self) -> Result<String, fmt::Error> {
        let mut out =
            "Calls of 64 bytes on one connection\nthousand calls/s by number of callers\n".to_owned();
        for (name, system) in PLOTTED {
            for ((point, subject), rounds) in &self.0 {
                if point.bytes == 64 && subject == system {
                    let calls = median(rounds.values().map(|measured| measured.calls_per_second)) / 1e3;
                    writeln!(out, "{name},{},{calls:.1}", point.callers)?;
                }
            }
        }
        Ok(out)
    }

    /// Returns the results as a Markdown table.
    fn table(&self) -> Result<String, fmt::Error> {
        let mut out = String::new();
        writeln!(
            out,
            "| bytes, callers | system | thousand calls/s | CPU µs per call | p50 µs | p99 µs | p99.9 µs |"
        )?;
        writeln!(out, "|---|---|---:|---:|---:|---:|---:|")?;
        for ((point, subject), rounds) in &self.0 {
            let [_, cpu, p50, p99, p999] = medians(*subject, rounds);
            let items = subject.items_per_call() as f64;
            let rate = Spread::of(rounds.values().map(|measured| measured.calls_per_second * items / 1e3));
            writeln!(
                out,
                "| {point} | {subject} | {rate:.1} | {cpu:.2} | {p50:.0} | {p99:.0} | {p999:.0} |"
            )?;
        }
        Ok(out)
    }

    /// Returns the results in the format of the book's `reference/results.csv`.
    fn csv(&self) -> Result<String, fmt::Error> {
        let mut out =
            "bytes,callers,system,thousand_calls_per_s,cpu_us_per_call,p50_us,p99_us,p999_us\n".to_owned();
        for ((Point { bytes, callers }, subject), rounds) in &self.0 {
            let [rate, cpu, p50, p99, p999] = medians(*subject, rounds);
            writeln!(out, "{bytes},{callers},{subject},{rate:.1},{cpu:.2},{p50:.0},{p99:.0},{p999:.0}")?;
        }
        Ok(out)
    }

    /// Returns the median of each ratio for which both systems were measured.
    fn ratios(&self, ratios: &[Ratio], ratio: impl Fn(&Measurement, &Measurement) -> f64) -> Vec<String> {
        let line = ratios.iter().filter_map(|(name, point, system, reference)| {
            let (system, reference) = (self.0.get(&(*point, *system))?, self.0.get(&(*point, *reference))?);
            let ratios =
                system.iter().filter_map(|(round, system)| Some(ratio(system, reference.get(round)?)));
            Some(format!("{name}={:.2}", median(ratios)))
        });
        line.collect()
    }

    /// Returns the server's memory per connection. Uses only the first round, because freed memory can stay resident.
    fn idle_bytes(&self) -> Option<f64> {
        let mut idle = self.0.iter().filter(|((_, subject), _)| *subject == Subject::Idle);
        Some(idle.next()?.1.values().next()?.bytes_per_caller)
    }
}

/// Returns the medians over the rounds: thousand calls per second, CPU µs per call, and the three latency percentiles. For streams,
/// the first two are per item.
fn medians(subject: Subject, rounds: &BTreeMap<usize, Measurement>) -> [f64; 5] {
    let items = subject.items_per_call() as f64;
    let rate = median(rounds.values().map(|measured| measured.calls_per_second));
    let cpu = median(rounds.values().map(|measured| measured.cpu_per_call));
    let latency = |at: usize| median(rounds.values().map(|measured| measured.latencies[at]));

    [rate / 1e3 * items, cpu / items, latency(0), latency(1), latency(2)]
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    Spread::of(values).median
}

/// Describes the machine and the rounds.
pub(crate) fn describe_method(args: &Args) -> String {
    format!(
        "{}; median (range) of {} rounds of {} ms; client and server in separate processes; tokio's multi-thread runtime \
         with one worker thread per processor; malloc={:?}",
        describe_machine(),
        args.rounds,
        args.duration.as_millis(),
        args.malloc
    )
}

/// Describes the processor, kernel and RpcNet version.
fn describe_machine() -> String {
    let processors = std::thread::available_parallelism().map_or(0, usize::from);
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or("unknown processor", |(_, name)| name);
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!("{processors} × {model}, Linux {}, rpcnet {}", kernel.trim(), env!("CARGO_PKG_VERSION"))
}
