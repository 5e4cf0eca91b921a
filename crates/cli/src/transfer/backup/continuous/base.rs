//! Begins a chain with its base, which is a backup like any other.

use std::sync::atomic::Ordering;

use ringkv_base::rdb::Item;

use super::Options;
use super::inventory::Inventory;
use super::recorder::Recorder;
use super::source::{Moment, Source};
use crate::Failure;
use crate::transfer::backup::increment::FileId;
use crate::transfer::backup::names::{Name, Series};
use crate::transfer::backup::retention::count_for_days;
use crate::transfer::backup::{file, report_backup, scheduled, takeover_note};
use crate::transfer::capture::Exported;
use crate::transfer::client::{Backoff, Client};
use crate::transfer::export::{self, Target, Written, write_items};
use crate::transfer::progress::Warnings;
use crate::transfer::scan::Scan;
use crate::transfer::{failure, reason_of, with_advice};

pub(super) fn begin_chain(options: &Options<'_>) -> Result<Recorder, Failure> {
    let begun = store_base(options);
    // A part of a base may have filled the disk that the increments need.
    let cleared = options.stage.clear();
    begun.and_then(|recorder| cleared.map(|()| recorder))
}

fn store_base(options: &Options<'_>) -> Result<Recorder, Failure> {
    let Options { store, stage, days, .. } = options;
    // A wrong target shows before the cluster is read.
    let earlier = store.list()?;

    let mut source = Source::open(options)?;
    let total = Scan::new(&mut source.cluster, &options.warnings)?.total();
    let mut moment = mark(&mut source, options)?;
    let written = write(&mut source, &mut moment, total, options);
    moment.snapshot.close(&mut source.cluster);
    let written = written?;
    let series = Series::Cluster(source.id);
    let name = Name::new(moment.time, series).ok_or_else(|| failure("the clock of the cluster is wrong"))?;
    let keep = count_for_days(&earlier, &name, *days);
    let (id, inventory, held) = source.poll_during(|| {
        file::complete(stage.path(), moment.definitions.setup.as_ref(), &written)?;
        let id = FileId::of(&stage.path().join(file::NAME), name.time)?;
        let inventory = Inventory::of_base(stage.path())?;
        scheduled::keep_staged(store, stage, earlier, (name.clone(), series), &written, keep)
            .map(|held| (id, inventory, held))
    })?;
    report_base(&mut source.cluster, options);
    scheduled::report_held(&mut source.cluster, held.as_ref());
    takeover_note::look_for(&mut source.cluster, store, series);
    Ok(Recorder::new(source, name, id, inventory, held))
}

/// The report ends the warning of a drop. It names the interval, without which no alert would notice that the backup stops.
pub(super) fn report_base(cluster: &mut Client, options: &Options<'_>) {
    let seconds = options.every.as_secs().to_string();
    report_backup(cluster, &[b"GOOD", seconds.as_bytes(), b"WHOLE"]);
}

fn mark(source: &mut Source, options: &Options<'_>) -> Result<Moment, Failure> {
    let mut backoff = Backoff::new(source.cluster.retry_period());
    loop {
        match source.mark(options) {
            Ok(moment) => return Ok(moment),
            Err(failure) => backoff
                .pause(reason_of(&failure))
                .map_err(|failure| with_advice(failure, "If the nodes are slow or far apart, raise --max-pause."))?,
        }
        source.poll()?;
    }
}

fn write(source: &mut Source, moment: &mut Moment, total: u64, options: &Options<'_>) -> Result<Written, Failure> {
    let mut file = file::begin(options.stage.path())?;
    let written = write_items(Target::Backup, None, total, &Warnings::default(), &mut file, |export| {
        moment.definitions.libraries.iter().try_for_each(|text| export(Exported::Item(Item::Library(text.clone()))))?;
        moment.definitions.indexes.iter().try_for_each(|index| export(Exported::Item(Item::Index(index.clone()))))?;
        while let Some(page) = moment.snapshot.next_page(&mut source.cluster, Some(&mut source.live))? {
            for entry in page {
                entry.exported()?.map_or(Ok(()), &mut *export)?;
                source.note_read(entry);
            }
            source.poll()?;
            if options.has_ended.load(Ordering::Relaxed) {
                return Err(failure("the backup has ended").into());
            }
        }
        Ok(export::Moment::AsAsked)
    });
    Ok(written?)
}
