//! What a node records, and what is found in the reports of a cluster.

use std::time::Duration;

use tokio::time::advance;

use super::findings::Cause;
use super::recorder::HISTORY_PERIODS;
use super::report::{ACTIVITY, Connection, Contention, Phases, Report, Request, Script, decode, encode};
use super::tally::{NAMES_MAX, Tally};
use super::{Levels, Recorder, Totals, View, text};
use crate::database::Database;
use crate::time::UnixMs;
use crate::util::phases::{Phase, PhaseTimes};

const SECOND: Duration = Duration::from_secs(1);

fn report_of(recorder: &Recorder) -> Report {
    recorder.report("a", Default::default())
}

async fn pass_periods(recorder: &Recorder, periods: std::ops::Range<u64>) {
    for period in periods {
        advance(5 * SECOND).await;
        recorder.advance(UnixMs(5000 * period), Default::default);
    }
}

/// The view of two busy nodes, of which the first has this change.
fn view_with(change: impl FnOnce(&mut Report)) -> View {
    let mut report = Report { window_usec: 10_000_000, ..Report::default() };
    (report.figures.commands_per_second, report.delays.limit_usec) = (50_000.0, 25_000);
    let mut other = report.clone();
    other.delays.round_trips_usec.insert("a".to_owned(), 300);
    change(&mut report);
    // Its replies wait for its disk.
    *other.delays.round_trips_usec.get_mut("a").unwrap() += report.figures.disk_delay_usec;
    View::of(&[("a".to_owned(), Ok(report)), ("b".to_owned(), Ok(other))])
}

fn causes(change: impl FnOnce(&mut Report)) -> Vec<Cause> {
    view_with(change).findings.iter().map(|finding| finding.cause).collect()
}

#[tokio::test(start_paused = true)]
async fn few_samples_find_a_busy_key_in_pipelines_and_its_rate() {
    let (recorder, mut samples) = (Recorder::default(), 0);
    for batch in 0..100_000 {
        if recorder.count_commands(10) {
            recorder.sample(10, &mut |position, mut sample| {
                sample.add_keys(&[if position == 7 { "hot".to_owned() } else { format!("{batch}:{position}") }]);
                samples += 1;
            });
        }
    }
    advance(SECOND).await;
    let keys = report_of(&recorder).tables.busiest_keys;
    assert!(keys.len() == 1 && keys[0].name.as_deref() == Some("hot"), "{keys:?}");
    assert!((75_000.0..125_000.0).contains(&keys[0].per_second) && samples < 6000, "{keys:?} {samples}");
}

#[test]
fn a_tally_is_bounded_and_keeps_what_is_frequent() {
    let mut tally = Tally::default();
    for number in 0..10_000 {
        tally.add(format!("{number:<1000}").as_bytes(), 1);
        tally.add(b"hot", u64::from(number % 50 == 0));
    }
    assert!(tally.0.len() <= NAMES_MAX && tally.0.keys().all(|name| name.len() <= text::KEPT_BYTES_MAX));
    assert_eq!(tally.0[&b"hot"[..]].sum, 200);
}

#[tokio::test(start_paused = true)]
async fn figures_are_those_of_the_window_and_slow_requests_stay_for_a_minute() {
    let (recorder, mut waits) = (Recorder::default(), PhaseTimes::default());
    waits.add(Phase::Disk, SECOND);
    recorder.latencies.add(98, SECOND / 1000, None);
    recorder.latencies.add(2, SECOND, Some(&waits));
    (0..100)
        .for_each(|usec| recorder.note_slow(Request { usec, key: Some((usec / 2).to_string()), ..Request::default() }));
    let Report { figures, phases, .. } = report_of(&recorder);
    assert!((1_000_000..1_125_000).contains(&figures.p99_usec), "{figures:?}");
    assert_eq!((figures.mean_usec, phases.get(Phase::Disk), phases.get(Phase::Work)), (20_980, 2_000_000, 98_000));
    pass_periods(&recorder, 1..5).await;
    let Report { figures, tables, .. } = report_of(&recorder);
    assert_eq!((figures.p99_usec, tables.slowest_requests.len(), tables.slowest_requests[1].usec), (0, 10, 97));
    pass_periods(&recorder, 5..15).await;
    assert!(report_of(&recorder).tables.slowest_requests.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_history_has_an_hour_and_outlasts_a_clock_that_is_set_and_counters_that_are_reset() {
    let recorder = Recorder::default();
    pass_periods(&recorder, 1..1000).await;
    assert_eq!(recorder.history().len(), HISTORY_PERIODS);
    for (period, hits) in [(900, 500), (901, 50)] {
        advance(5 * SECOND).await;
        recorder.advance(UnixMs(5000 * period), || (Totals { hits, ..Totals::default() }, Levels::default()));
    }
    let history = recorder.history();
    assert!(history.is_sorted_by_key(|point| point.0));
    assert_eq!(history.last().map(|(at, figures)| (*at, figures.hits_per_second)), Some((4505, 10.0)));
}

#[tokio::test(start_paused = true)]
async fn a_script_is_found_while_it_runs_and_no_hidden_name_is_left() {
    let (recorder, key) = (Recorder::default(), || std::iter::once(&b"secret:1"[..]));
    let _run = recorder.begin_script(b"secret");
    recorder.note_wait(key(), 20 * SECOND);
    recorder.note_distributed(key(), 1);
    recorder.note_closed("secret");
    recorder.note_refused("secret", 1);
    advance(SECOND).await;
    let tables = report_of(&recorder).tables;
    assert_eq!(tables.distributed_prefixes[0].name.as_deref(), Some("secret:*"));
    let found = causes(|report| {
        report.tables = tables;
        report.hide_names();
        assert!(!format!("{report:?}").contains("secret"));
    });
    assert_eq!(found, [Cause::OutOfMemory, Cause::SlowScript, Cause::ContendedKey, Cause::SlowReader]);
}

#[test]
fn errors_are_a_trouble_unless_they_are_rare_or_routine() {
    for (code, count, is_trouble) in
        [("NOQUORUM", 1, true), ("ERR", 200, true), ("ERR", 20, false), ("NOSCRIPT", 900, false)]
    {
        let found = causes(|report| _ = report.errors.insert(code.to_owned(), count));
        assert_eq!(found, Vec::from_iter(is_trouble.then_some(Cause::FailingRequests)), "{count} {code}");
    }
}

#[test]
fn a_link_is_blamed_only_if_no_disk_or_processor_explains_its_delay() {
    let slow_link = |report: &mut Report| _ = report.delays.round_trips_usec.insert("b".to_owned(), 90_000);
    assert_eq!(causes(slow_link), [Cause::SlowLink]);
    assert_eq!(causes(|report| report.figures.disk_delay_usec = 90_000), [Cause::SlowDisk]);
    let starved = causes(|report| {
        slow_link(report);
        (report.delays.processor_usec, report.delays.has_slow_processor) = (60_000, true);
    });
    assert_eq!(starved, [Cause::SlowProcessor]);
}

#[test]
fn a_cluster_that_is_only_busy_has_no_trouble() {
    let busy = |report: &mut Report| {
        let tables = &mut report.tables;
        tables.contended_keys.push(Contention { name: None, waits: 9000, waited_usec: 60_000_000, conflicts: 30 });
        tables.slow_scripts.push(Script { longest_usec: 20_000, ..Script::default() });
        tables.largest_clients.push(Connection { unread_bytes: 1 << 30, ..Connection::default() });
        tables.slowest_requests.push(Request { usec: 5_000_000, age_usec: 40_000_000, ..Request::default() });
        report.phases = Phases::of(|phase| if phase == Phase::Throttle { 1000 } else { 1 });
    };
    assert_eq!(causes(busy), []);
    let with = |change: fn(&mut Report)| causes(|report| _ = (busy(report), change(report)));
    assert_eq!(with(|report| report.figures.mean_usec = 300_000), [Cause::Overload]);
    assert_eq!(with(|report| report.slowest_in_window = report.tables.slowest_requests.pop()), [Cause::SlowRequest]);
}

#[test]
fn a_pause_is_named_while_it_lasts_and_while_its_waits_are_in_the_figures() {
    let cases: [(u64, u64, &[Cause]); 5] = [
        (0, 0, &[Cause::Paused]),
        (0, 500_000, &[Cause::Paused, Cause::Overload]),
        (1000, 0, &[]),
        (1000, 500_000, &[Cause::Paused]),
        (60_000_000, 500_000, &[Cause::Overload]),
    ];
    for (since_usec, throttled_usec, expected) in cases {
        let found = causes(|report| {
            (report.since_pause_usec, report.figures.mean_usec) = (Some(since_usec), throttled_usec);
            report.phases = Phases::of(|phase| if phase == Phase::Throttle { throttled_usec } else { 0 });
        });
        assert_eq!(found, expected, "{since_usec} {throttled_usec}");
    }
}

#[test]
fn a_node_without_a_report_is_named_with_the_reason() {
    let infos = [format!("activity:{}\r\n", encode(&Report::default())), String::new(), "activity:e30".to_owned()];
    let reports = infos.map(|info| decode::<Report>(&info, ACTIVITY));
    assert!(reports[0].is_ok());
    let view = View::of(&reports.map(|report| ("b".to_owned(), report))[1..]);
    assert!(view.findings[0].text.contains("too old") && view.findings[1].text.contains("malformed"), "{view:?}");
}

#[test]
fn names_stay_text() {
    assert_eq!(text::name("Zoë's \"a\"\n\x1b[2J\u{202e}".as_bytes()), r#"Zoë's "a"\n\u{1b}[2J\u{202e}"#);
    assert_eq!(text::key(&Database::new(3).unwrap().qualify(b"a\xff")), r"a\xff (db 3)");
    assert_eq!(text::key(text::kept(&[b'k'; 500])), "k".repeat(96) + "...");
    for (key, prefix) in [("bull:mail:wait", "bull:mail:"), ("user:a7:cart", "user:"), ("job17", "job"), ("", "")] {
        assert_eq!(text::prefix(key.as_bytes()), prefix.as_bytes());
    }
}

#[test]
fn a_late_node_is_named_although_it_is_not_slower_than_the_others() {
    assert_eq!(causes(|report| report.delays.processor_usec = 60_000), []);
    assert_eq!(causes(|report| report.delays.processor_usec = 250_000), [Cause::SlowProcessor]);
}

#[test]
fn evictions_are_a_trouble_only_if_they_cost_hits() {
    let with = |best, evictions| {
        causes(|report| {
            (report.best_hit_percent, report.figures.evictions_per_second) = (Some(best), evictions);
            (report.figures.hits_per_second, report.figures.misses_per_second) = (50.0, 950.0);
        })
    };
    assert_eq!([with(83.0, 900.0), with(83.0, 0.0), with(12.0, 900.0)], [vec![Cause::Evictions], vec![], vec![]]);
}
