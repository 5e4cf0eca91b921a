//! The identifiers of commands.

/// Identifies a command. Containers, their subcommands and plain commands have one each.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[expect(missing_docs, reason = "a variant says no more than the command's name; the table has the summaries")]
#[rustfmt::skip]
pub enum CommandId {
    // Keys and values.
    Get, Set, MGet, MSet, StrLen, Del, Unlink, Exists, Type, Ttl, PTtl, ExpireTime, PExpireTime,
    Incr, Decr, IncrBy, DecrBy,
    Expire, PExpire, ExpireAt, PExpireAt, Persist, Touch, Dump, Restore,
    SetNx, SetEx, PSetEx, GetSet, GetDel, GetEx, MSetNx, Append, GetRange, SubStr, SetRange,
    Lcs, MSetEx, Digest, DelEx, DelIfEq,
    IncrByFloat, IncrEx,
    SetBit, GetBit, BitCount, BitPos, BitOp, BitField, BitFieldRo,
    Rename, RenameNx, Copy,
    Object, ObjectEncoding, ObjectFreq, ObjectHelp, ObjectIdleTime, ObjectRefCount, Memory, MemoryHelp, MemoryUsage,
    Scan, Keys, RandomKey,
    Wait,
    Move, Sort, SortRo,
    // Hashes.
    HDel, HExists, HGet, HGetAll, HGetDel, HIncrBy, HIncrByFloat, HKeys, HLen, HMGet, HMSet, HRandField, HScan, HSet,
    HSetNx, HStrLen, HVals,
    HExpire, HExpireAt, HExpireTime, HGetEx, HPersist, HPExpire, HPExpireAt, HPExpireTime, HPTtl, HSetEx, HTtl,
    // JSON documents.
    JsonArrAppend, JsonArrIndex, JsonArrInsert, JsonArrLen, JsonArrPop, JsonArrTrim, JsonClear, JsonDebug, JsonDebugHelp,
    JsonDebugMemory, JsonDel, JsonForget, JsonGet, JsonMerge, JsonMGet, JsonMSet, JsonNumIncrBy, JsonNumMultBy,
    JsonObjKeys, JsonObjLen, JsonResp, JsonSet, JsonStrAppend, JsonStrLen, JsonToggle, JsonType,
    // Search.
    FtAggregate, FtAliasAdd, FtAliasDel, FtAliasUpdate, FtAlter, FtCreate, FtCursor, FtDropIndex, FtHybrid, FtInfo, FtList,
    FtSearch, FtTagVals,
    // Lists.
    BLMove, BLMPop, BLPop, BRPop, BRPopLPush, LIndex, LInsert, LLen, LMove, LMPop, LPop, LPos, LPush, LPushX, LRange,
    LRem, LSet, LTrim, RPop, RPopLPush, RPush, RPushX,
    // Sets.
    SAdd, SCard, SDiff, SDiffStore, SInter, SInterCard, SInterStore, SIsMember, SMembers, SMIsMember, SMove, SPop,
    SRandMember, SRem, SScan, SUnion, SUnionStore,
    // Sorted sets, and positions in them.
    BZMPop, BZPopMax, BZPopMin, ZAdd, ZCard, ZCount, ZDiff, ZDiffStore, ZIncrBy, ZInter, ZInterCard, ZInterStore,
    ZLexCount, ZMPop, ZMScore, ZPopMax, ZPopMin, ZRandMember, ZRange, ZRangeByLex, ZRangeByScore, ZRangeStore, ZRank,
    ZRem, ZRemRangeByLex, ZRemRangeByRank, ZRemRangeByScore, ZRevRange, ZRevRangeByLex, ZRevRangeByScore, ZRevRank,
    ZScan, ZScore, ZUnion, ZUnionStore,
    GeoAdd, GeoDist, GeoHash, GeoPos, GeoRadius, GeoRadiusByMember, GeoRadiusByMemberRo, GeoRadiusRo, GeoSearch,
    GeoSearchStore,
    // HyperLogLogs.
    PfAdd, PfCount, PfMerge,
    // Streams.
    XAck, XAdd, XAutoClaim, XClaim, XDel, XLen, XPending, XRange, XRead, XReadGroup, XRevRange, XSetId, XTrim,
    XAckDel, XDelEx, XNack,
    XGroup, XGroupCreate, XGroupCreateConsumer, XGroupDelConsumer, XGroupDestroy, XGroupHelp, XGroupSetId,
    XInfo, XInfoConsumers, XInfoGroups, XInfoHelp, XInfoStream,
    // The disk.
    Save, BgSave, BgRewriteAof, LastSave, WaitAof, ReplConf, Sync, Capture, RCapture,
    // Users.
    AclCat, AclDelUser, AclDryRun, AclGenPass, AclGetUser, AclLoad, AclLog, AclSave, AclSetUser,
    // The server.
    DbSize, FlushAll, FlushDb, Time, Info, MemoryStats, Module, ModuleHelp, ModuleList,
    Config, ConfigGet, ConfigHelp, ConfigResetStat,
    Latency, LatencyHelp, LatencyHistogram, LatencyHistory, LatencyLatest, LatencyReset,
    Monitor, SlowLog, SlowLogGet, SlowLogHelp, SlowLogLen, SlowLogReset,
    Command, CommandCount, CommandDocs, CommandGetKeys, CommandGetKeysAndFlags, CommandHelp, CommandInfo, CommandList,
    // The connection.
    Ping, Echo, Hello, Auth, Select, Quit, Reset,
    Multi, Exec, Discard, Watch, Unwatch,
    Client, ClientGetName, ClientHelp, ClientId, ClientInfo, ClientKill, ClientList, ClientNoEvict, ClientNoTouch, ClientView,
    ClientSetInfo, ClientSetName,
    // The cluster.
    ReadOnly, ReadWrite,
    Cluster, ClusterCountKeysInSlot, ClusterHelp, ClusterInfo, ClusterKeySlot, ClusterMyId, ClusterNodes,
    ClusterMyShardId, ClusterShards, ClusterSlots,
    // Administration.
    Acl, AclHelp, AclList, AclUsers, AclWhoAmI, ConfigRewrite, ConfigSet, Shutdown, Quorum, Ready, Role,
    ClientCaching, ClientGetRedir, ClientPause, ClientReply, ClientTracking, ClientTrackingInfo, ClientUnblock,
    ClientUnpause, ClusterGetKeysInSlot, ClusterLinks, ClusterReplicas,
    ClusterCancel, ClusterJoin, ClusterLeave, ClusterProgress, ClusterRecover, ClusterSet, ClusterTags,
    // Publish/subscribe.
    Publish, SPublish, Subscribe, PSubscribe, SSubscribe, Unsubscribe, PUnsubscribe, SUnsubscribe,
    PubSub, PubSubChannels, PubSubHelp, PubSubNumPat, PubSubNumSub, PubSubShardChannels, PubSubShardNumSub,
    // Scripts.
    Eval, EvalSha, EvalRo, EvalShaRo,
    Script, ScriptExists, ScriptFlush, ScriptHelp, ScriptKill, ScriptLoad, ScriptShow,
    FCall, FCallRo, Function, FunctionDelete, FunctionDump, FunctionFlush, FunctionHelp, FunctionKill, FunctionList,
    FunctionLoad, FunctionRestore, FunctionStats,
    // Between nodes.
    RHello, RSet, RDel, RCopy, RRevert, RGet, RMark, RKeys, RDigest, RCount, RClock, RBeat, RFlush,
    RPrepare, RAccept, RBase, RCall, RDone, RStop, RCas, RSteps,
    RScan,
    RHold, RPlace, RTake, RSettle, RCopyTag,
    RSums,
    RPick, RFreq, RIdleTime,
    RSets, RAgain, RGets, RBrief, RCheck, RValue, RTxn, RScript, RFunctions, RBarrier, RClaim, RFollow,
    RPublish, RSubs,
    RBlock, RUsers, RSettings, RDisk, REvict, RNotify, RSentinel, RClients, RTrack, RMember, RRemoval, RHExpire, RPace,
    RLedger, RLinks, RRelay, RRoom, RTurn,
    RBacklog, RIndexes, RSearch,
}

impl CommandId {
    /// Whether it is an update that the previous release lacks.
    pub(crate) const fn is_new(self) -> bool {
        matches!(self, Self::IncrEx | Self::XNack)
    }
}
