//! The combinations in which the search has found a fault, shrunk to the features that the fault needs.

use std::ops::Range;

use ringkv::mutation::Mutation;

use crate::runner::{self, Search};

/// The scenario that fails if this rule is broken.
pub(crate) fn scenario_of(mutation: Mutation) -> Option<fn()> {
    match mutation {
        Mutation::FullDiskEvictsColdKeys => Some(a_full_disk_evicts_about_as_much_as_is_written),
        Mutation::FullNodeTakesValues => Some(moved_values_do_not_fill_a_node_whose_disk_is_full),
        Mutation::SnapshotKeepsLoadedValue => Some(a_stalled_backup_keeps_no_loaded_values),
        Mutation::AllKeysCanMoveToDisk => Some(a_node_leaves_only_if_the_others_have_memory_for_its_small_keys),
        Mutation::ForecastOmitsLedger => Some(a_leave_that_is_accepted_fills_no_node),
        Mutation::SweepForgetsReads => Some(lru_keeps_the_keys_in_use_beside_cold_values),
        Mutation::StartIgnoresLock => Some(a_node_without_its_data_serves_nobody_during_a_restore),
        Mutation::RestoreDropsRules => Some(a_standby_gets_the_rules_that_were_added),
        Mutation::UnsavedEpochIsForgotten => Some(keys_move_only_once_their_rules_are_on_the_disk),
        Mutation::ScriptListsOwnCopies => Some(a_script_lists_the_keys_that_its_node_has_missed),
        Mutation::DecliningNodeStaysInSync => Some(a_node_without_room_keeps_no_cache_stale),
        Mutation::CopiesTakeNoRoom => Some(pipelined_copies_fit_into_the_memory_after_a_start),
        _ => None,
    }
}

fn assert_holds(features: &str, seeds: Range<u64>) {
    let search = Search::Combinations(Some(features.parse().unwrap()));
    for seed in seeds {
        assert_eq!(runner::run(search, seed).verdict, Ok(()), "seed {seed} with {features}");
    }
}

#[test]
fn a_full_disk_evicts_about_as_much_as_is_written() {
    assert_holds("MemoryLimit,EvictsAllKeys,ColdValues,FullDisk,Cache", 0..1);
}

#[test]
fn copies_stop_when_the_disk_of_another_node_is_full() {
    let features = "StrictReads,SnapshotsOnly,MemoryLimit,ColdValues,OnlyPipelines,Crash,ClockJump,FullDisk,Cache,BusyKeys,Copies,Tables";
    assert_holds(features, 891_178_238..891_178_239);
}

#[test]
fn a_stalled_backup_keeps_no_loaded_values() {
    assert_holds("SingleNode,MemoryLimit,ColdValues,StalledBackup,Backlog", 0..2);
}

#[test]
fn a_node_leaves_only_if_the_others_have_memory_for_its_small_keys() {
    assert_holds("FiveNodes,MemoryLimit,ColdValues,Leave,SmallKeys", 1..4);
}

#[test]
fn a_leave_that_is_accepted_fills_no_node() {
    for seed in [29, 226] {
        assert_holds("FiveNodes,MemoryLimit,Leave,PowerCutOfOne,SmallKeys,Notifications,Indexes", seed..seed + 1);
    }
}

#[test]
fn lru_keeps_the_keys_in_use_beside_cold_values() {
    assert_holds("SingleNode,MemoryLimit,EvictsAllKeys,ColdValues,SmallColdLimit,HotKeys", 1..4);
}

#[test]
fn a_node_without_its_data_serves_nobody_during_a_restore() {
    assert_holds("Restore,LostDisk", 0..4);
}

#[test]
fn a_standby_gets_the_rules_that_were_added() {
    assert_holds("ChangeOfRules,Standby", 0..1);
}

#[test]
fn a_script_lists_the_keys_that_its_node_has_missed() {
    assert_holds("StrictReads,Isolation,BrokenLink,Listings", 0..3);
}

#[test]
fn a_script_goes_to_another_proposer_if_its_first_one_cannot_list_the_keys() {
    let features = "FiveNodes,StrictReads,SyncAlways,Events,Join,Leave,Hang,Isolation,BusyKeys,Listings";
    assert_holds(features, 891_169_025..891_169_026);
}

#[test]
fn a_listing_waits_for_the_keys_that_a_settled_flush_has_left_out() {
    let features = "FiveNodes,StrictReads,WritesToAll,SyncAlways,Rules,ChangeOfRules,Hang,FullDisk,SlowDisk,LostDisk,\
        Cache,MassDeletion,Scripts,AllCommands,Listings";
    assert_holds(features, 700_324..700_325);
}

#[test]
fn a_node_with_a_full_disk_needs_no_hints_to_tell_its_caches() {
    assert_holds("NoHints,FullDisk,Transactions,Invalidations", 700_236..700_237);
    assert_holds("Events,NoHints,FullDisk,Invalidations", 700_619..700_620);
}

#[test]
fn a_catch_up_saves_no_keys_from_eviction() {
    let features = "FiveNodes,MemoryLimit,EvictsAllKeys,ColdValues,SmallColdLimit,NoRoomForTombstones,Join,\
        RollingRestart,Hang,Isolation,FullDisk,LostDisk,Cache,Backlog,Scripts";
    assert_holds(features, 700_495..700_496);
}

#[test]
fn copies_that_cannot_be_evicted_add_up_at_other_nodes() {
    let features = "FiveNodes,SnapshotsOnly,MemoryLimit,EvictsVolatileKeys,ColdValues,SmallColdLimit,\
        FullDisk,LostDisk,Cache,Backlog,Transactions,AllCommands,Indexes,BusyKeys,Copies";
    assert_holds(features, 975_167_526..975_167_527);
}

#[test]
fn a_node_far_above_its_limit_lists_a_few_keys() {
    assert_holds("MemoryLimit,ColdValues,ChangeOfRules,SlowDisk,Backlog,Listings", 810_122..810_123);
}

#[test]
fn a_replica_that_refuses_a_write_needs_no_hints_to_tell_its_caches() {
    let features = "StrictReads,SyncAlways,MemoryLimit,NoHints,ChangeOfRules,SlowDisk,SmallKeys,\
        Scripts,Invalidations";
    assert_holds(features, 821_436..821_437);
}

#[test]
fn a_node_that_stops_does_not_blame_the_client_of_a_slow_search() {
    let features = "FiveNodes,StrictReads,SyncAlways,Events,ChangeOfSettings,ChangeOfRules,RollingRestart,\
        StalledBackup,Crash,Cache,Transactions,AllCommands,Tracking,Indexes,Listings,Invalidations";
    assert_holds(features, 821_092..821_093);
}

#[test]
fn a_node_without_room_keeps_no_cache_stale() {
    assert_holds("StrictReads,MemoryLimit,ColdValues,FullDisk,Cache,Invalidations", 2..5);
}

#[test]
fn a_node_without_room_lowers_no_count() {
    assert_holds("StrictReads,MemoryLimit,ColdValues,FullDisk,Cache,Listings", 0..2);
}

#[test]
fn pipelined_copies_fit_into_the_memory_after_a_start() {
    assert_holds("MemoryLimit,Copies", 0..2);
}

#[test]
fn deleting_needs_no_room_for_the_values() {
    for others in ["Events", "Transactions", "Scripts", "SingleNode,Transactions", "SingleNode,Scripts"] {
        assert_holds(&format!("MemoryLimit,ColdValues,MassDeletion,{others}"), 0..3);
    }
}

#[test]
fn a_transaction_that_deletes_the_keys_of_five_nodes_needs_no_room_either() {
    assert_holds("FiveNodes,MemoryLimit,ColdValues,SmallKeys,MassDeletion,Transactions", 5..6);
}

#[test]
fn the_pages_of_a_backup_take_no_memory_from_the_writers() {
    let features = "SingleNode,SyncAlways,MemoryLimit,ColdValues,Backup,Cache,Backlog,SmallKeys,MassDeletion";
    assert_holds(features, 7_000_379..7_000_380);
}

#[test]
fn a_seed_that_evicts_thousands_of_keys_is_reproducible() {
    let features = "SingleNode,MemoryLimit,EvictsAllKeys,Backup,Cache,HotKeys,Indexes";
    let search = Search::Combinations(Some(features.parse().unwrap()));
    let [once, again] = [0; 2].map(|seed| runner::run(search, seed).history);
    assert_eq!(once, again);
}

#[test]
fn a_change_of_rules_takes_no_memory_from_the_writers() {
    assert_holds("MemoryLimit,ColdValues,ChangeOfRules,Cache,SmallKeys,Indexes", 13..14);
}

#[test]
fn keys_move_only_once_their_rules_are_on_the_disk() {
    let with_crash = "SingleNode,MemoryLimit,ColdValues,ChangeOfRules,Restore,Crash,FullDisk,Backlog";
    assert_holds(with_crash, 620_081_892..620_081_893);
    let with_power_cut = "SingleNode,MemoryLimit,ColdValues,ChangeOfRules,PowerCutOfAll,FullDisk,SlowDisk,Cache";
    assert_holds(with_power_cut, 620_081_502..620_081_503);
}

#[test]
fn a_cache_that_cannot_log_its_evictions_does_not_count_as_full() {
    let features = "FiveNodes,WritesToAll,MemoryLimit,EvictsAllKeys,ColdValues,Leave,FullDisk,Cache,Scripts";
    assert_holds(features, 620_080_775..620_080_776);
}

#[test]
fn a_standby_without_room_for_new_rules_gets_the_keys_all_the_same() {
    assert_holds("MemoryLimit,EvictsVolatileKeys,Join,ChangeOfRules,Standby,HotKeys,SmallKeys", 65_698_381..65_698_382);
}

#[test]
fn moved_values_do_not_fill_a_node_whose_disk_is_full() {
    assert_holds("MemoryLimit,ColdValues,ChangeOfRules,FullDisk,Backlog,MassDeletion", 989_712_595..989_712_596);
}

#[test]
fn a_single_node_keeps_the_order_of_a_pipeline_after_a_change() {
    assert_holds("SingleNode,ChangeOfRules,AllCommands", 989_712_891..989_712_892);
}

#[test]
fn loaded_values_do_not_keep_the_room_of_moves() {
    let features =
        "FiveNodes,SyncAlways,MemoryLimit,ColdValues,Rules,Events,ChangeOfRules,SlowNode,LostDisk,Cache,Backlog";
    assert_holds(features, 310_000_102..310_000_103);
}

#[test]
fn a_catch_up_fetches_no_more_at_once_than_the_allowance_has_room_for() {
    let features = "MemoryLimit,ColdValues,Rules,SetAtRunTime,LostDisk,Cache,Backlog,MassDeletion,Indexes";
    assert_holds(features, 918_089_817..918_089_818);
}

#[test]
fn copied_hashes_do_not_count_as_the_documents_of_an_index_of_other_keys() {
    let features = "FiveNodes,MemoryLimit,ColdValues,Rules,Leave,Cache,Backlog,Scripts,Indexes,BusyKeys";
    assert_holds(features, 372_250_894..372_250_895);
}

#[test]
fn a_node_of_a_standby_that_has_missed_the_last_backup_catches_up() {
    let features = "SyncAlways,MemoryLimit,ColdValues,Events,NoHints,StalledBackup,Standby,Hang,SlowDisk,Cache";
    assert_holds(features, 87_303_444..87_303_445);
    assert_holds(&format!("StrictReads,{features}"), 87_303_444..87_303_445);
}

#[test]
fn values_move_to_a_disk_as_soon_as_it_takes_writes_again() {
    assert_holds("SingleNode,MemoryLimit,ColdValues,ChangeOfRules,FullDisk,Cache", 1_018_990_420..1_018_990_421);
}

#[test]
fn a_node_that_hangs_after_it_has_missed_the_moves_denies_no_key() {
    let features = "SyncAlways,MemoryLimit,ColdValues,NoHints,ChangeOfRules,Hang,Isolation,SlowNode,Cache";
    assert_holds(features, 153_415_488..153_415_489);
}

#[test]
fn a_node_whose_disk_fails_during_the_moves_makes_no_other_refuse_writes() {
    let features = "SyncAlways,MemoryLimit,ColdValues,ChangeOfRules,ClockJump,FullDisk,Cache,MassDeletion,AllCommands";
    assert_holds(features, 824_128_163..824_128_164);
}

#[test]
fn a_snapshot_of_one_large_slot_keeps_no_loaded_values() {
    let features =
        "SingleNode,MemoryLimit,ColdValues,Events,ChangeOfRules,StalledBackup,FullDisk,Cache,Backlog,MassDeletion";
    assert_holds(features, 784_111_605..784_111_606);
}

#[test]
fn the_repair_of_a_short_value_waits_for_the_replica_that_has_asked_for_it() {
    let features = "SyncAlways,Events,NoHints,Distance,Crash,Isolation,LinkResets,SlowNode,Cache,SmallKeys,BusyKeys,\
        Listings,Invalidations";
    assert_holds(features, 830_043..830_044);
}

#[test]
fn a_single_node_with_rules_shows_no_write_before_the_transaction_that_it_follows() {
    assert_holds("SingleNode,SyncAlways,ChangeOfRules,SlowDisk,AllCommands", 830_099..830_100);
}

#[test]
fn a_single_node_with_rules_writes_several_keys_in_one_step() {
    assert_holds("SingleNode,SyncAlways,ChangeOfRules,AllCommands", 830_426..830_427);
}

#[test]
fn a_leave_whose_proposer_dies_takes_no_later_change_by_surprise() {
    assert_holds("FiveNodes,NoDirectory,MemoryLimit,Distance,Leave,Crash,Backlog", 891_169_355..891_169_356);
}

#[test]
fn the_first_messages_of_a_restarted_node_reach_all_others() {
    assert_holds("SyncAlways,Events,RollingRestart,Isolation,Messages", 138..139);
}

#[test]
fn a_change_of_users_waits_for_a_node_that_has_just_started() {
    assert_holds("Crash,Tables", 1013..1014);
    assert_holds("SyncAlways,Distance,PowerCutOfOne,Tables", 1017..1018);
}

#[test]
fn a_change_of_a_table_succeeds_beside_a_restart_or_a_full_disk() {
    assert_holds("FiveNodes,StrictReads,SyncAlways,Join,Replace,RollingRestart,Crash,Isolation,Tables", 2026..2027);
    assert_holds("StrictReads,SyncAlways,FullDisk,LostDisk,Tables", 2123..2124);
}

#[test]
fn a_node_that_small_keys_fill_evicts_cold_pages_for_other_writes() {
    let features = "FiveNodes,WritesToAll,MemoryLimit,EvictsVolatileKeys,ColdValues,Leave,Crash,Hang,SlowNode,\
        PowerCutOfOne,Cache,SmallKeys,Indexes,Invalidations";
    assert_holds(features, 891_170_047..891_170_048);
}

#[test]
fn a_group_of_copies_is_admitted_with_all_that_it_holds() {
    let features = "FiveNodes,StrictReads,SyncAlways,MemoryLimit,EvictsAllKeys,NoHints,Distance,Leave,Hang,SmallKeys,\
        Listings,Copies";
    assert_holds(features, 891_174_189..891_174_190);
}

#[test]
fn a_change_at_a_node_that_was_just_cut_off_reaches_the_nodes_that_it_has_not_dialled_yet() {
    assert_holds("Tables,ShortCuts", 891_179_239..891_179_240);
}

#[test]
fn a_script_lists_the_right_keys_during_a_change_of_members() {
    let join = "StrictReads,SnapshotsOnly,MemoryLimit,EvictsVolatileKeys,OnlyPipelines,NoRoomForTombstones,Join,\
        Replace,ChangeOfSettings,Restore,Crash,Isolation,FullDisk,SlowDisk,LostDisk,Backlog,Scripts,Listings,Messages,\
        Tables,ShortCuts";
    assert_holds(join, 891_179_395..891_179_396);
    let replacement = "StrictReads,MemoryLimit,EvictsAllKeys,ColdValues,OnlyPipelines,SetAtRunTime,Replace,\
        StalledBackup,Isolation,BrokenLink,PowerCutOfAll,Cache,Backlog,IdleTimes,Listings";
    assert_holds(replacement, 891_179_771..891_179_772);
}
