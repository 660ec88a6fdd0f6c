//! The arrivals and sizes of calls, generated or from a file.

use std::{env, f64::consts::TAU, fs, ops::Range};

use fastrand::Rng;

use super::system::Call;

/// Names a CSV file with a header. Its first column is the time of a request, and its last one the size, each in any unit.
const VARIABLE: &str = "RPCNET_LOAD_TRACE";

const GENERATED_REQUESTS: usize = 8_000;

/// Requests without units: their mean gap and their mean size are 1.
pub(super) struct Trace(Vec<Request>);

#[derive(Debug, Clone, Copy, PartialEq)]
struct Request {
    /// The time since the request before.
    gap: f64,
    size: f64,
}

/// Returns whether a file replaces the generated traces.
pub(super) fn is_replayed() -> bool {
    env::var_os(VARIABLE).is_some()
}

pub(super) fn exponential(rng: &mut Rng) -> f64 {
    -(1.0 - rng.f64()).ln()
}

fn log_normal(rng: &mut Rng, sigma: f64) -> f64 {
    let normal = (2.0 * exponential(rng)).sqrt() * (TAU * rng.f64()).cos();
    (sigma * normal).exp()
}

impl Trace {
    /// Returns the trace in the file, or else Poisson arrivals.
    pub(super) fn smooth(rng: &mut Rng) -> Self {
        Self::read_or_generate(|| Request { gap: exponential(rng), size: log_normal(rng, 0.7) })
    }

    /// Returns the trace in the file, or else bursts of about 200 requests at ten times the mean rate.
    pub(super) fn bursty(rng: &mut Rng) -> Self {
        Self::read_or_generate(|| {
            let mean_gap = if rng.u8(..200) == 0 { 180.0 } else { 0.1 };
            Request { gap: mean_gap * exponential(rng), size: log_normal(rng, 1.0) }
        })
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns calls for this period, from the request `first` on, with this mean rate and work. The trace repeats.
    pub(super) fn calls(&self, first: usize, during: Range<f64>, rate: f64, work: f64) -> Vec<Call> {
        let count = (rate * (during.end - during.start)).round() as usize;
        let requests = Self::normalized(self.0.iter().copied().cycle().skip(first).take(count).collect());

        let calls = requests.0.iter().scan(during.start, |at, request| {
            *at += request.gap / rate;
            Some(Call::new(*at, request.size * work))
        });
        calls.collect()
    }

    fn read_or_generate(generate: impl FnMut() -> Request) -> Self {
        let Ok(path) = env::var(VARIABLE) else {
            return Self::normalized(std::iter::repeat_with(generate).take(GENERATED_REQUESTS).collect());
        };

        let trace =
            fs::read_to_string(&path).map_err(|error| error.to_string()).and_then(|text| Self::parse(&text));
        trace.unwrap_or_else(|problem| panic!("cannot read the trace {path} of {VARIABLE}: {problem}"))
    }

    fn parse(text: &str) -> Result<Self, String> {
        let number =
            |field: &str| field.trim().parse().ok().filter(|number| (0.0..f64::MAX).contains(number));

        let mut rows = Vec::new();
        for (index, line) in text.lines().enumerate().skip(1).filter(|(_, line)| !line.trim().is_empty()) {
            let time = line.split_once(',').and_then(|(time, _)| number(time));
            let size = line.rsplit_once(',').and_then(|(_, size)| number(size));
            rows.push(
                time.zip(size).ok_or_else(|| format!("line {} must have the form `TIME,SIZE`", index + 1))?,
            );
        }
        rows.sort_by(|one, other| one.0.total_cmp(&other.0));

        let requests = Vec::from_iter(
            rows.windows(2).map(|pair| Request { gap: pair[1].0 - pair[0].0, size: pair[1].1 }),
        );
        if !requests.iter().any(|request| request.gap > 0.0 && request.size > 0.0) {
            return Err("it needs requests with different times and a size above 0".to_owned());
        }
        Ok(Self::normalized(requests))
    }

    fn normalized(requests: Vec<Request>) -> Self {
        let mean = |value: fn(&Request) -> f64| {
            (requests.iter().map(value).sum::<f64>() / requests.len() as f64).max(f64::MIN_POSITIVE)
        };
        let gap = mean(|request| request.gap);
        let size = mean(|request| request.size);

        Self(
            requests
                .into_iter()
                .map(|request| Request { gap: request.gap / gap, size: request.size / size })
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_the_first_and_the_last_column_in_any_unit() {
        let trace = Trace::parse("ms,input,output\r\n100,9,7\r\n110,9,30\r\n140,9,10\r\n\r\n").unwrap();
        assert_eq!(trace.0, [Request { gap: 0.5, size: 1.5 }, Request { gap: 1.5, size: 0.5 }]);
    }

    #[test]
    fn names_the_line_that_it_cannot_read() {
        assert!(Trace::parse("ms,size\n0,1\n5;1").err().unwrap().starts_with("line 3 "));
        assert!(Trace::parse("ms,size\n").is_err());
    }
}
