//! Pure. The rows of the command table, sorted by name.

use super::properties::{
    Access, Caching, Change, Dependence, Family, Growth, Properties, Reads, ReplySize,
};
use super::{Categories, Category, CommandSpec, Confinement, KeyPermission, Keys, Kind, Spread};

/// Builds the table and the enum of its rows:
/// `Id name arity [first last step] kind spread confinement since (categories; key permissions)
/// [properties] summary syntax`
macro_rules! commands {
    ($($id:ident $name:literal $arity:literal [$first:literal $last:literal $step:literal]
       $kind:ident $spread:ident $confinement:ident $since:literal
       ($($category:ident)* $(; $($permission:ident)+)?)
       [$($property:ident)*] $summary:literal $syntax:literal;)*) => {
        /// Identifies a command in the table.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Id {
            $(#[doc = $summary] $id,)*
        }

        /// All supported commands, sorted by name.
        pub const COMMANDS: &[CommandSpec] = &[$(CommandSpec {
            id: Id::$id,
            name: $name,
            arity: $arity,
            keys: Keys { first: $first, last: $last, step: $step },
            kind: Kind::$kind,
            spread: Spread::$spread,
            categories: Categories::of(&[$(Category::$category),*]),
            key_permissions: &[$($(KeyPermission::$permission),+)?],
            confinement: Confinement::$confinement,
            properties: properties!($name $kind $($property)*),
            since: $since,
            summary: $summary,
            syntax: $syntax,
        },)*];
    };
}

/// Builds the [`Properties`] of a row. Its kind decides which of them it must state.
macro_rules! properties {
    ($name:literal Read $family:ident $reads:ident $reply:ident $access:ident $caching:ident) => {
        Properties {
            family: Some(Family::$family),
            reads: Reads::$reads,
            reply: ReplySize::$reply,
            access: Access::$access,
            caching: Caching::$caching,
            growth: Growth::None,
            change: Change::Content,
            dependence: Dependence::Independent,
        }
    };
    ($name:literal Write $family:ident $reads:ident $reply:ident $growth:ident $change:ident
     $dependence:ident) => {
        Properties {
            family: Some(Family::$family),
            reads: Reads::$reads,
            reply: ReplySize::$reply,
            access: Access::Touches,
            caching: Caching::Cacheable,
            growth: Growth::$growth,
            change: Change::$change,
            dependence: Dependence::$dependence,
        }
    };
    ($name:literal Read $($property:ident)*) => {
        compile_error!(concat!($name, " needs [Family Reads ReplySize Access Caching]"))
    };
    ($name:literal Write $($property:ident)*) => {
        compile_error!(concat!($name, " needs [Family Reads ReplySize Growth Change Dependence]"))
    };
    ($name:literal $kind:ident) => {
        Properties::WITHOUT_KEYS
    };
}

#[rustfmt::skip]
commands! {
    Acl "acl" -2 [0 0 0] Server One Open "6.0.0" () []
        "Shows, changes and tests users and their rules." "subcommand [argument]...";
    Append "append" 3 [1 1 1] Write One Selected "2.0.0" (Write String Fast; W)
        [String Values Short Data Content Dependent] "Adds bytes to the end of a string."
        "key value";
    Asking "asking" 1 [0 0 0] Connection One Open "3.0.0" (Fast Connection) []
        "Has no effect, because clients are never redirected." "";
    Auth "auth" -2 [0 0 0] Connection One Open "1.0.0" (Fast Connection) []
        "Logs in with a password." "[username] password";
    BitCount "bitcount" -2 [1 1 1] Read One Selected "2.6.0" (Read Bitmap; R)
        [String Values Short Touches Cacheable] "Counts the 1 bits of a string."
        "key [start [end [BYTE|BIT]]]";
    BitField "bitfield" -2 [1 1 1] Write One Selected "3.2.0" (Write Bitmap; RW)
        [String Values Long Data Content Dependent]
        "Reads and updates integers of any bit width packed into a string."
        "key [GET encoding offset|OVERFLOW (WRAP|SAT|FAIL)|SET encoding offset value|\
         INCRBY encoding offset increment]...";
    BitFieldRo "bitfield_ro" -2 [1 1 1] Read One Selected "6.0.0" (Read Bitmap Fast; R)
        [String Values Long Touches Cacheable] "Like BITFIELD, but allows only GET."
        "key [GET encoding offset]...";
    BitOp "bitop" -4 [2 -1 1] Write Together Selected "2.6.0" (Write Bitmap; W R)
        [String LaterValues Short Data Content Dependent]
        "Combines strings bit by bit into a destination key." "(AND|OR|XOR|NOT) destination key...";
    BitPos "bitpos" -3 [1 1 1] Read One Selected "2.8.7" (Read Bitmap; R)
        [String Values Long Touches Cacheable]
        "Gives the offset of the first 0 or 1 bit of a string." "key bit [start [end [BYTE|BIT]]]";
    // Moving list elements counts as no growth, so that consumers can drain a full disk.
    BLMove "blmove" 6 [1 2 1] Write Together Selected "6.2.0" (Write List Blocking; RW W)
        [List Values Long None Content Dependent] "Like LMOVE, but waits for an element."
        "source destination (LEFT|RIGHT) (LEFT|RIGHT) timeout";
    BLMPop "blmpop" -5 [3 0 1] Write Together Selected "7.0.0" (Write List Blocking; RW)
        [List Values Long None Content Dependent] "Like LMPOP, but waits for an element."
        "timeout number-of-keys key... (LEFT|RIGHT) [COUNT count]";
    BLPop "blpop" -3 [1 -2 1] Write Together Selected "2.0.0" (Write List Blocking; RW)
        [List Values Long None Content Dependent]
        "Pops from the start of the first list that has elements, waiting if none has."
        "key... timeout";
    BRPop "brpop" -3 [1 -2 1] Write Together Selected "2.0.0" (Write List Blocking; RW)
        [List Values Long None Content Dependent] "Like BLPOP, but pops from the end."
        "key... timeout";
    BRPopLPush "brpoplpush" 4 [1 2 1] Write Together Selected "2.2.0" (Write List Blocking; RW W)
        [List Values Long None Content Dependent] "Like RPOPLPUSH, but waits for an element."
        "source destination timeout";
    BZMPop "bzmpop" -5 [3 0 1] Write Together Selected "7.0.0" (Write SortedSet Blocking; RW)
        [SortedSet Values Long None Content Dependent] "Like ZMPOP, but waits for a member."
        "timeout number-of-keys key... (MIN|MAX) [COUNT count]";
    BZPopMax "bzpopmax" -3 [1 -2 1] Write Together Selected "5.0.0"
        (Write SortedSet Fast Blocking; RW)
        [SortedSet Values Long None Content Dependent] "Like BZPOPMIN, but pops the highest score."
        "key... timeout";
    BZPopMin "bzpopmin" -3 [1 -2 1] Write Together Selected "5.0.0"
        (Write SortedSet Fast Blocking; RW) [SortedSet Values Long None Content Dependent]
        "Pops the lowest score of the first sorted set that has members, waiting if none has."
        "key... timeout";
    Client "client" -2 [0 0 0] Connection One Open "2.4.0" () []
        "Inspects or configures client connections." "subcommand [argument]...";
    Cluster "cluster" -2 [0 0 0] Server One Open "3.0.0" () []
        "Describes one primary that owns all slots." "subcommand [argument]...";
    Command "command" -1 [0 0 0] Server One Open "2.8.13" (Connection) []
        "Describes the supported commands." "[subcommand] [argument]...";
    Config "config" -2 [0 0 0] Server One Open "2.0.0" () []
        "Shows settings under their Redis names." "subcommand [argument]...";
    Copy "copy" -3 [1 2 1] Write Together Destination "6.2.0" (Keyspace Write; R W)
        [Generic FirstValue Short Data Content Dependent] "Duplicates a key, including its TTL."
        "source destination [DB database] [REPLACE]";
    DbSize "dbsize" 1 [0 0 0] Range Sum Selected "1.0.0" (Keyspace Read Fast) []
        "Counts the selected database's keys on all shards." "";
    Decr "decr" 2 [1 1 1] Write One Selected "1.0.0" (Write String Fast; RW)
        [String Values Short Data Content Dependent] "Subtracts 1 from a counter." "key";
    DecrBy "decrby" 3 [1 1 1] Write One Selected "1.0.0" (Write String Fast; RW)
        [String Values Short Data Content Dependent] "Subtracts an integer from a counter."
        "key decrement";
    Del "del" -2 [1 -1 1] Write Sum Selected "1.0.0" (Keyspace Write; W)
        [Generic Headers Short None Content Independent]
        "Removes keys and counts those that existed." "key...";
    DelEx "delex" -2 [1 1 1] Write One Selected "8.4.0" (Write String Fast; W)
        [String Values Short None Content Dependent]
        "Removes a key, with an optional condition on its string." "key [IFEQ value|IFNE value]";
    DelIfEq "delifeq" 3 [1 1 1] Write One Selected "9.0.0" (Write String Fast; W)
        [String Values Short None Content Dependent]
        "Removes a key if it holds the given string." "key value";
    Discard "discard" 1 [0 0 0] Connection One Open "2.0.0" (Fast Transaction) []
        "Drops the commands queued since MULTI." "";
    Dump "dump" 2 [1 1 1] Read One Selected "2.6.0" (Keyspace Read; R)
        [Generic Values Long Touches Nondeterministic] "Exports a value as a payload for RESTORE."
        "key";
    Echo "echo" 2 [0 0 0] Connection One Open "1.0.0" (Fast Connection) []
        "Replies with its argument." "message";
    // A script has no growth of its own, because each command that it calls is checked.
    Eval "eval" -3 [3 0 1] Write Together Selected "2.6.0" (Scripting; RW)
        [Script Values Long None Content Dependent] "Runs Lua source code atomically."
        "script number-of-keys [key]... [argument]...";
    EvalRo "eval_ro" -3 [3 0 1] Read Together Selected "7.0.0" (Scripting; R)
        [Script Values Long Touches Cacheable] "Like EVAL, but the script may not write."
        "script number-of-keys [key]... [argument]...";
    EvalSha "evalsha" -3 [3 0 1] Write Together Selected "2.6.0" (Scripting; RW)
        [Script Values Long None Content Dependent]
        "Like EVAL, but names a cached script by its SHA-1."
        "sha1 number-of-keys [key]... [argument]...";
    EvalShaRo "evalsha_ro" -3 [3 0 1] Read Together Selected "7.0.0" (Scripting; R)
        [Script Values Long Touches Cacheable] "Like EVALSHA, but the script may not write."
        "sha1 number-of-keys [key]... [argument]...";
    Exec "exec" 1 [0 0 0] Connection One Open "1.2.0" (Transaction) []
        "Runs the commands queued since MULTI atomically." "";
    Exists "exists" -2 [1 -1 1] Read Sum Selected "1.0.0" (Keyspace Read Fast; Any)
        [Generic Headers Short Inspects Cacheable] "Counts the given keys that are present."
        "key...";
    Expire "expire" -3 [1 1 1] Write One Selected "1.0.0" (Keyspace Write Fast; W)
        [Generic Headers Short None Content Independent] "Gives a key a TTL in seconds."
        "key seconds [NX|XX|GT|LT]";
    ExpireAt "expireat" -3 [1 1 1] Write One Selected "1.2.0" (Keyspace Write Fast; W)
        [Generic Headers Short None Content Independent]
        "Makes a key expire at a Unix time in seconds." "key unix-time-seconds [NX|XX|GT|LT]";
    ExpireTime "expiretime" 2 [1 1 1] Read One Selected "7.0.0" (Keyspace Read Fast; R)
        [Generic Headers Long Inspects Cacheable] "Shows when a key expires, in Unix seconds."
        "key";
    FCall "fcall" -3 [3 0 1] Write Together Selected "7.0.0" (Scripting; RW)
        [Script Values Long None Content Dependent]
        "Runs a function of a loaded library atomically."
        "function number-of-keys [key]... [argument]...";
    FCallRo "fcall_ro" -3 [3 0 1] Read Together Selected "7.0.0" (Scripting; R)
        [Script Values Long Touches Cacheable] "Like FCALL, for a function that does not write."
        "function number-of-keys [key]... [argument]...";
    FlushAll "flushall" -1 [0 0 0] Range Ok Denied "1.0.0" (Keyspace Write Dangerous) []
        "Empties every database on all shards." "[ASYNC|SYNC]";
    FlushDb "flushdb" -1 [0 0 0] Range Ok Flush "1.0.0" (Keyspace Write Dangerous) []
        "Empties the selected database on all shards." "[ASYNC|SYNC]";
    Function "function" -2 [0 0 0] Server One Functions "7.0.0" () []
        "Loads, lists or deletes libraries of Lua functions." "subcommand [argument]...";
    GeoAdd "geoadd" -5 [1 1 1] Write One Selected "3.2.0" (Write Geo; W)
        [SortedSet Values Short Data Content Dependent]
        "Puts members into a sorted set, scored by their positions."
        "key [NX|XX] [CH] (longitude latitude member)...";
    GeoDist "geodist" -4 [1 1 1] Read One Selected "3.2.0" (Read Geo; R)
        [SortedSet Values Long Touches Cacheable] "Gives the distance between two members."
        "key member1 member2 [M|KM|FT|MI]";
    GeoHash "geohash" -2 [1 1 1] Read One Selected "3.2.0" (Read Geo; R)
        [SortedSet Values Long Touches Cacheable] "Gives the positions of members as geohashes."
        "key [member]...";
    GeoPos "geopos" -2 [1 1 1] Read One Selected "3.2.0" (Read Geo; R)
        [SortedSet Values Long Touches Cacheable] "Gives the coordinates of members."
        "key [member]...";
    GeoRadius "georadius" -6 [1 0 1] Write Together Selected "3.2.0" (Write Geo; R W)
        [SortedSet Values Long Data Content Dependent]
        "Finds the members within a distance of a position."
        "key longitude latitude radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT \
         count [ANY]] [ASC|DESC] [STORE destination|STOREDIST destination]";
    GeoRadiusRo "georadius_ro" -6 [1 1 1] Read One Selected "3.2.10" (Read Geo; R)
        [SortedSet Values Long Touches Cacheable] "Like GEORADIUS, but without STORE."
        "key longitude latitude radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT \
         count [ANY]] [ASC|DESC]";
    GeoRadiusByMember "georadiusbymember" -5 [1 0 1] Write Together Selected "3.2.0"
        (Write Geo; R W)
        [SortedSet Values Long Data Content Dependent] "Like GEORADIUS, but around a member."
        "key member radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] \
         [ASC|DESC] [STORE destination|STOREDIST destination]";
    GeoRadiusByMemberRo "georadiusbymember_ro" -5 [1 1 1] Read One Selected "3.2.10" (Read Geo; R)
        [SortedSet Values Long Touches Cacheable] "Like GEORADIUSBYMEMBER, but without STORE."
        "key member radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] \
         [ASC|DESC]";
    GeoSearch "geosearch" -7 [1 1 1] Read One Selected "6.2.0" (Read Geo; R)
        [SortedSet Values Long Touches Cacheable] "Finds the members within a circle or a box."
        "key (FROMMEMBER member|FROMLONLAT longitude latitude) (BYRADIUS radius|BYBOX width \
         height) (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count [ANY]] [ASC|DESC]";
    GeoSearchStore "geosearchstore" -8 [1 2 1] Write Together Selected "6.2.0" (Write Geo; W R)
        [SortedSet Values Long Data Content Dependent]
        "Like GEOSEARCH, but writes the result to a key."
        "destination source (FROMMEMBER member|FROMLONLAT longitude latitude) (BYRADIUS \
         radius|BYBOX width height) (M|KM|FT|MI) [ASC|DESC] [COUNT count [ANY]] [STOREDIST]";
    Get "get" 2 [1 1 1] Read One Selected "1.0.0" (Read String Fast; R)
        [String Values Long Touches Cacheable] "Reads a string." "key";
    GetBit "getbit" 3 [1 1 1] Read One Selected "2.2.0" (Read Bitmap Fast; R)
        [String Values Short Touches Cacheable] "Reads one bit of a string." "key offset";
    GetDel "getdel" 2 [1 1 1] Write One Selected "6.2.0" (Write String Fast; RW)
        [String Values Long None Content Dependent] "Reads a string and removes its key." "key";
    GetEx "getex" -2 [1 1 1] Write One Selected "6.2.0" (Write String Fast; RW)
        [String Values Long None Content Dependent] "Reads a string and optionally changes its TTL."
        "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|\
         PERSIST]";
    GetRange "getrange" 4 [1 1 1] Read One Selected "2.4.0" (Read String; R)
        [String Values Long Touches Cacheable]
        "Reads the bytes of a string between two inclusive offsets." "key start end";
    GetSet "getset" 3 [1 1 1] Write One Selected "1.0.0" (Write String Fast; RW)
        [String Values Long Data Content Dependent]
        "Writes a string and replies with the one it replaced." "key value";
    HDel "hdel" -3 [1 1 1] Write One Selected "2.0.0" (Write Hash Fast; W)
        [Hash Values Short None Content Independent] "Removes the named fields from a hash."
        "key field...";
    Hello "hello" -1 [0 0 0] Connection One Open "6.0.0" (Fast Connection) []
        "Selects RESP2 or RESP3, and optionally logs in."
        "[protocol] [AUTH username password] [SETNAME name]";
    HExists "hexists" 3 [1 1 1] Read One Selected "2.0.0" (Read Hash Fast; Any)
        [Hash Values Short Touches Cacheable] "Checks a hash for a field." "key field";
    // A field's TTL takes some room, but frees more when it elapses.
    HExpire "hexpire" -6 [1 1 1] Write One Selected "7.4.0" (Write Hash Fast; W)
        [Hash Values Short Incidental Content Dependent] "Gives hash fields a TTL in seconds."
        "key seconds [NX|XX|GT|LT] FIELDS number-of-fields field...";
    HExpireAt "hexpireat" -6 [1 1 1] Write One Selected "7.4.0" (Write Hash Fast; W)
        [Hash Values Short Incidental Content Dependent]
        "Makes hash fields expire at a Unix time in seconds."
        "key unix-time-seconds [NX|XX|GT|LT] FIELDS number-of-fields field...";
    HExpireTime "hexpiretime" -5 [1 1 1] Read One Selected "7.4.0" (Read Hash Fast; R)
        [Hash Values Long Touches Cacheable] "Shows when hash fields expire, in Unix seconds."
        "key FIELDS number-of-fields field...";
    HGet "hget" 3 [1 1 1] Read One Selected "2.0.0" (Read Hash Fast; R)
        [Hash Values Long Touches Cacheable] "Reads one hash field." "key field";
    HGetAll "hgetall" 2 [1 1 1] Read One Selected "2.0.0" (Read Hash; R)
        [Hash Values Long Touches Cacheable] "Reads a whole hash." "key";
    HGetDel "hgetdel" -5 [1 1 1] Write One Selected "8.0.0" (Write Hash Fast; RW)
        [Hash Values Long None Content Dependent] "Reads hash fields and removes them."
        "key FIELDS number-of-fields field...";
    HGetEx "hgetex" -5 [1 1 1] Write One Selected "8.0.0" (Write Hash Fast; RW)
        [Hash Values Long Incidental Content Dependent]
        "Reads hash fields and optionally changes their TTLs."
        "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT \
         unix-time-milliseconds|PERSIST] FIELDS number-of-fields field...";
    HIncrBy "hincrby" 4 [1 1 1] Write One Selected "2.0.0" (Write Hash Fast; RW)
        [Hash Values Short Data Content Dependent] "Adds an integer to a hash field."
        "key field increment";
    HIncrByFloat "hincrbyfloat" 4 [1 1 1] Write One Selected "2.6.0" (Write Hash Fast; RW)
        [Hash Values Short Data Content Dependent] "Adds a decimal number to a hash field."
        "key field increment";
    HKeys "hkeys" 2 [1 1 1] Read One Selected "2.0.0" (Read Hash; R)
        [Hash Values Long Touches Cacheable] "Lists a hash's field names." "key";
    HLen "hlen" 2 [1 1 1] Read One Selected "2.0.0" (Read Hash Fast; Any)
        [Hash Values Short Touches Cacheable] "Counts a hash's fields." "key";
    HMGet "hmget" -3 [1 1 1] Read One Selected "2.0.0" (Read Hash Fast; R)
        [Hash Values Long Touches Cacheable] "Reads several hash fields." "key field...";
    HMSet "hmset" -4 [1 1 1] Write One Selected "2.0.0" (Write Hash Fast; W)
        [Hash Values Short Data Content Independent] "Like HSET, but replies OK."
        "key (field value)...";
    HPersist "hpersist" -5 [1 1 1] Write One Selected "7.4.0" (Write Hash Fast; W)
        [Hash Values Short None Content Dependent] "Clears the TTLs of hash fields."
        "key FIELDS number-of-fields field...";
    HPExpire "hpexpire" -6 [1 1 1] Write One Selected "7.4.0" (Write Hash Fast; W)
        [Hash Values Short Incidental Content Dependent] "Gives hash fields a TTL in milliseconds."
        "key milliseconds [NX|XX|GT|LT] FIELDS number-of-fields field...";
    HPExpireAt "hpexpireat" -6 [1 1 1] Write One Selected "7.4.0" (Write Hash Fast; W)
        [Hash Values Short Incidental Content Dependent]
        "Makes hash fields expire at a Unix time in milliseconds."
        "key unix-time-milliseconds [NX|XX|GT|LT] FIELDS number-of-fields field...";
    HPExpireTime "hpexpiretime" -5 [1 1 1] Read One Selected "7.4.0" (Read Hash Fast; R)
        [Hash Values Long Touches Cacheable] "Shows when hash fields expire, in Unix milliseconds."
        "key FIELDS number-of-fields field...";
    HPTtl "hpttl" -5 [1 1 1] Read One Selected "7.4.0" (Read Hash Fast; R)
        [Hash Values Long Touches Nondeterministic]
        "Shows the remaining TTLs of hash fields in milliseconds."
        "key FIELDS number-of-fields field...";
    HRandField "hrandfield" -2 [1 1 1] Read One Selected "6.2.0" (Read Hash; R)
        [Hash Values Long Touches Nondeterministic] "Picks fields of a hash at random."
        "key [count [WITHVALUES]]";
    HScan "hscan" -3 [1 1 1] Read One Selected "2.8.0" (Read Hash; R)
        [Hash Values Long Touches Nondeterministic]
        "Lists the fields and values of a hash, one page per call."
        "key cursor [MATCH pattern] [COUNT count] [NOVALUES]";
    HSet "hset" -4 [1 1 1] Write One Selected "2.0.0" (Write Hash Fast; W)
        [Hash Values Short Data Content Independent] "Writes hash fields and counts the new ones."
        "key (field value)...";
    HSetEx "hsetex" -6 [1 1 1] Write One Selected "8.0.0" (Write Hash Fast; W)
        [Hash Values Short Data Content Dependent]
        "Writes hash fields, with an optional condition and TTL."
        "key [NX|XX] [FNX|FXX] [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT \
         unix-time-milliseconds|KEEPTTL] FIELDS number-of-fields (field value)...";
    HSetNx "hsetnx" 4 [1 1 1] Write One Selected "2.0.0" (Write Hash Fast; W)
        [Hash Values Short Data Content Dependent] "Writes a hash field unless it is present."
        "key field value";
    HStrLen "hstrlen" 3 [1 1 1] Read One Selected "3.2.0" (Read Hash Fast; Any)
        [Hash Values Long Touches Cacheable] "Gives a hash field's size in bytes." "key field";
    HTtl "httl" -5 [1 1 1] Read One Selected "7.4.0" (Read Hash Fast; R)
        [Hash Values Long Touches Nondeterministic]
        "Shows the remaining TTLs of hash fields in seconds."
        "key FIELDS number-of-fields field...";
    HVals "hvals" 2 [1 1 1] Read One Selected "2.0.0" (Read Hash; R)
        [Hash Values Long Touches Cacheable] "Lists a hash's values without their names." "key";
    Incr "incr" 2 [1 1 1] Write One Selected "1.0.0" (Write String Fast; RW)
        [String Values Short Data Content Dependent] "Adds 1 to a counter." "key";
    IncrBy "incrby" 3 [1 1 1] Write One Selected "1.0.0" (Write String Fast; RW)
        [String Values Short Data Content Dependent] "Adds an integer to a counter."
        "key increment";
    IncrByFloat "incrbyfloat" 3 [1 1 1] Write One Selected "2.6.0" (Write String Fast; RW)
        [String Values Short Data Content Dependent] "Adds a decimal number to a counter."
        "key increment";
    Info "info" -1 [0 0 0] Server One Open "1.0.0" (Dangerous) []
        "Shows status and counters as text." "[section]...";
    JsonArrAppend "json.arrappend" -4 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long Data Content Dependent]
        "Appends values to the arrays at a path." "key path value...";
    JsonArrIndex "json.arrindex" -4 [1 1 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Finds a value in the arrays at a path." "key path value [start [stop]]";
    JsonArrInsert "json.arrinsert" -5 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long Data Content Dependent]
        "Inserts values into the arrays at a path." "key path index value...";
    JsonArrLen "json.arrlen" -2 [1 1 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Gives the lengths of the arrays at a path." "key [path]";
    JsonArrPop "json.arrpop" -2 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long None Content Dependent]
        "Takes an element out of the arrays at a path." "key [path [index]]";
    JsonArrTrim "json.arrtrim" 5 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long None Content Dependent]
        "Keeps only a range of the arrays at a path." "key path start stop";
    JsonClear "json.clear" -2 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Short None Content Dependent]
        "Empties the containers at a path, and sets its numbers to 0." "key [path]";
    JsonDebug "json.debug" -2 [2 2 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Gives the stored size of the values at a path, in bytes." "(MEMORY|HELP) [key] [path]";
    JsonDel "json.del" -2 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Short None Content Dependent]
        "Removes the values at a path." "key [path]";
    JsonForget "json.forget" -2 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Short None Content Dependent]
        "The same as JSON.DEL." "key [path]";
    JsonGet "json.get" -2 [1 1 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Reads a JSON document, or the values at some paths."
        "key [INDENT indent] [NEWLINE newline] [SPACE space] [path]...";
    JsonMerge "json.merge" 4 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Short Data Content Dependent]
        "Applies a merge patch (RFC 7396) to the values at a path." "key path value";
    JsonMGet "json.mget" -3 [1 -2 1] Read Together Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Reads a path in several JSON documents." "key... path";
    JsonMSet "json.mset" -4 [1 -1 3] Write Together Selected "8.0.0" (Write Json; RW)
        [Json Values Short Data Content Dependent]
        "Writes values into several JSON documents." "(key path value)...";
    JsonNumIncrBy "json.numincrby" 4 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long Data Content Dependent]
        "Adds to the numbers at a path." "key path number";
    JsonNumMultBy "json.nummultby" 4 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long Data Content Dependent]
        "Multiplies the numbers at a path." "key path number";
    JsonNumPowBy "json.numpowby" 4 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long Data Content Dependent]
        "Raises the numbers at a path to a power." "key path number";
    JsonObjKeys "json.objkeys" -2 [1 1 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Lists the names in the objects at a path." "key [path]";
    JsonObjLen "json.objlen" -2 [1 1 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Counts the members of the objects at a path." "key [path]";
    JsonResp "json.resp" -2 [1 1 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Reads the values at a path as nested Redis replies." "key [path]";
    JsonSet "json.set" -4 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Short Data Content Dependent]
        "Writes a JSON document, or the values at a path." "key path value [(NX|XX)]";
    JsonStrAppend "json.strappend" -3 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long Data Content Dependent]
        "Appends to the strings at a path." "key [path] value";
    JsonStrLen "json.strlen" -2 [1 1 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Gives the sizes of the strings at a path, in bytes." "key [path]";
    JsonToggle "json.toggle" 3 [1 1 1] Write One Selected "8.0.0" (Write Json; RW)
        [Json Values Long Data Content Dependent]
        "Inverts the Booleans at a path." "key path";
    JsonType "json.type" -2 [1 1 1] Read One Selected "8.0.0" (Read Json; R)
        [Json Values Long Touches Cacheable]
        "Gives the types of the values at a path." "key [path]";
    Keys "keys" 2 [0 0 0] Range Elements Selected "1.0.0" (Keyspace Read Dangerous) []
        "Lists the keys on all shards that fit a glob." "pattern";
    Latency "latency" -2 [0 0 0] Server One Open "2.8.13" () []
        "Shows the latencies of commands." "subcommand [argument]...";
    Lcs "lcs" -3 [1 2 1] Read Together Selected "7.0.0" (Read String; R)
        [String Values Long Touches Cacheable]
        "Compares two strings for their longest common subsequence."
        "key1 key2 [LEN] [IDX] [MINMATCHLEN minimum] [WITHMATCHLEN]";
    LIndex "lindex" 3 [1 1 1] Read One Selected "1.0.0" (Read List; R)
        [List Values Long Touches Cacheable] "Reads the list element at an index." "key index";
    LInsert "linsert" 5 [1 1 1] Write One Selected "2.2.0" (Write List; W)
        [List Values Short Data Content Dependent] "Puts an element next to another one in a list."
        "key (BEFORE|AFTER) pivot element";
    LLen "llen" 2 [1 1 1] Read One Selected "1.0.0" (Read List Fast; Any)
        [List Values Short Touches Cacheable] "Counts the elements of a list." "key";
    LMove "lmove" 5 [1 2 1] Write Together Selected "6.2.0" (Write List; RW W)
        [List Values Long None Content Dependent]
        "Pops from one list and pushes onto another, atomically."
        "source destination (LEFT|RIGHT) (LEFT|RIGHT)";
    LMPop "lmpop" -4 [2 0 1] Write Together Selected "7.0.0" (Write List; RW)
        [List Values Long None Content Dependent] "Pops from the first list that has elements."
        "number-of-keys key... (LEFT|RIGHT) [COUNT count]";
    LPop "lpop" -2 [1 1 1] Write One Selected "1.0.0" (Write List Fast; RW)
        [List Values Long None Content Dependent] "Takes elements off the start of a list."
        "key [count]";
    LPos "lpos" -3 [1 1 1] Read One Selected "6.0.6" (Read List; R)
        [List Values Long Touches Cacheable] "Finds the indexes of an element in a list."
        "key element [RANK rank] [COUNT count] [MAXLEN length]";
    LPush "lpush" -3 [1 1 1] Write One Selected "1.0.0" (Write List Fast; W)
        [List Values Short Data Content Dependent] "Adds elements at the start of a list."
        "key element...";
    LPushX "lpushx" -3 [1 1 1] Write One Selected "2.2.0" (Write List Fast; W)
        [List Values Short Data Content Dependent] "Like LPUSH, but only if the list exists."
        "key element...";
    LRange "lrange" 4 [1 1 1] Read One Selected "1.0.0" (Read List; R)
        [List Values Long Touches Cacheable]
        "Reads the list elements between two indexes." "key start end";
    LRem "lrem" 4 [1 1 1] Write One Selected "1.0.0" (Write List; W)
        [List Values Short None Content Dependent] "Deletes occurrences of an element from a list."
        "key count element";
    LSet "lset" 4 [1 1 1] Write One Selected "1.0.0" (Write List; W)
        [List Values Short Data Content Dependent] "Overwrites the list element at an index."
        "key index element";
    LTrim "ltrim" 4 [1 1 1] Write One Selected "1.0.0" (Write List; W)
        [List Values Short None Content Dependent]
        "Keeps only the list elements between two indexes." "key start end";
    Memory "memory" -2 [2 2 1] Read One Selected "4.0.0" (; Any)
        [Generic Values Long Inspects Cacheable] "Gives a key's approximate stored size in bytes."
        "USAGE [key] [SAMPLES samples]";
    MGet "mget" -2 [1 -1 1] Read Elements Selected "1.0.0" (Read String Fast; R)
        [String Values Long Touches Cacheable] "Reads several strings." "key...";
    Module "module" -2 [0 0 0] Server One Open "4.0.0" () []
        "Lists JSON as a module while it is turned on." "subcommand [argument]...";
    Monitor "monitor" 1 [0 0 0] Server One Denied "1.0.0" (Admin Dangerous) []
        "Streams the commands that all routers receive." "";
    Move "move" 3 [1 1 1] Write One Destination "1.0.0" (Keyspace Write Fast; RW)
        [Generic FirstValue Long Incidental Content Dependent]
        "Transfers a key to a database that lacks it." "key database";
    MSet "mset" -3 [1 -1 2] Write Ok Selected "1.0.1" (Write String; W)
        [String Nothing Short Data Content Independent] "Writes several strings." "(key value)...";
    MSetEx "msetex" -4 [2 0 2] Write Together Selected "8.4.0" (Write String; W)
        [String Headers Short Data Content Dependent]
        "Writes several strings, with an optional condition and TTL."
        "number-of-keys (key value)... [NX|XX] [EX seconds|PX milliseconds|\
         EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]";
    MSetNx "msetnx" -3 [1 -1 2] Write Together Selected "1.0.1" (Write String; W)
        [String Headers Short Data Content Dependent]
        "Writes several strings, or none if any of the keys is present." "(key value)...";
    Multi "multi" 1 [0 0 0] Connection One Open "1.2.0" (Fast Transaction) []
        "Queues the following commands until EXEC." "";
    Object "object" -2 [2 2 1] Read One Selected "2.2.3" (; Any)
        [Generic Values Long Inspects Nondeterministic]
        "Shows a key's Redis encoding name, or how recently or frequently it was used."
        "(ENCODING|FREQ|REFCOUNT|IDLETIME) [key]";
    Persist "persist" 2 [1 1 1] Write One Selected "2.2.0" (Keyspace Write Fast; W)
        [Generic Headers Short None Content Independent] "Clears a key's TTL." "key";
    PExpire "pexpire" -3 [1 1 1] Write One Selected "2.6.0" (Keyspace Write Fast; W)
        [Generic Headers Short None Content Independent] "Gives a key a TTL in milliseconds."
        "key milliseconds [NX|XX|GT|LT]";
    PExpireAt "pexpireat" -3 [1 1 1] Write One Selected "2.6.0" (Keyspace Write Fast; W)
        [Generic Headers Short None Content Independent]
        "Makes a key expire at a Unix time in milliseconds."
        "key unix-time-milliseconds [NX|XX|GT|LT]";
    PExpireTime "pexpiretime" 2 [1 1 1] Read One Selected "7.0.0" (Keyspace Read Fast; R)
        [Generic Headers Long Inspects Cacheable] "Shows when a key expires, in Unix milliseconds."
        "key";
    PfAdd "pfadd" -2 [1 1 1] Write One Selected "2.8.9" (Write HyperLogLog Fast; W)
        [HyperLogLog Values Short Data Content Dependent] "Records elements in a HyperLogLog."
        "key [element]...";
    PfCount "pfcount" -2 [1 -1 1] Read Together Selected "2.8.9" (Read HyperLogLog; R)
        [HyperLogLog Values Short Touches Cacheable]
        "Estimates how many distinct elements HyperLogLogs have recorded." "key...";
    PfMerge "pfmerge" -2 [1 -1 1] Write Together Selected "2.8.9" (Write HyperLogLog; RW R)
        [HyperLogLog Values Short Data Content Dependent]
        "Adds the elements of HyperLogLogs to another one." "destination [source]...";
    Ping "ping" -1 [0 0 0] Connection One Open "1.0.0" (Fast Connection) []
        "Replies with PONG, or with the message." "[message]";
    PSetEx "psetex" 4 [1 1 1] Write One Selected "2.6.0" (Write String; W)
        [String Nothing Short Data Content Independent]
        "Writes a string with a TTL in milliseconds." "key milliseconds value";
    PSubscribe "psubscribe" -2 [0 0 0] PubSub One Open "2.0.0" (PubSub) []
        "Subscribes to the channels that match the patterns." "pattern...";
    PTtl "pttl" 2 [1 1 1] Read One Selected "2.6.0" (Keyspace Read Fast; R)
        [Generic Headers Short Inspects Nondeterministic]
        "Shows a key's remaining TTL in milliseconds." "key";
    Publish "publish" 3 [0 0 0] PubSub One Channels "2.0.0" (PubSub Fast) []
        "Sends a message to a channel's subscribers on all routers." "channel message";
    PubSub "pubsub" -2 [0 0 0] PubSub One Channels "2.8.0" () []
        "Lists channels and counts subscribers on all routers." "subcommand [argument]...";
    PUnsubscribe "punsubscribe" -1 [0 0 0] PubSub One Open "2.0.0" (PubSub) []
        "Unsubscribes from the given patterns, or from all." "[pattern]...";
    Quit "quit" -1 [0 0 0] Connection One Open "1.0.0" (Fast Connection) []
        "Replies OK and disconnects." "";
    RandomKey "randomkey" 1 [0 0 0] Range One Selected "1.0.0" (Keyspace Read) []
        "Picks an arbitrary existing key." "";
    ReadOnly "readonly" 1 [0 0 0] Connection One Open "3.0.0" (Fast Connection) []
        "Has no effect, because reads are never stale." "";
    ReadWrite "readwrite" 1 [0 0 0] Connection One Open "3.0.0" (Fast Connection) []
        "Has no effect, like READONLY." "";
    Rename "rename" 3 [1 2 1] Write Together Selected "1.0.0" (Keyspace Write; RW W)
        [Generic FirstValue Short Incidental Content Dependent]
        "Gives a key a new name, replacing any key of that name." "key newkey";
    RenameNx "renamenx" 3 [1 2 1] Write Together Selected "1.0.0" (Keyspace Write Fast; RW W)
        [Generic FirstValue Short Incidental Content Dependent]
        "Gives a key a new name unless that name is taken." "key newkey";
    Reset "reset" 1 [0 0 0] Connection One Open "6.2.0" (Fast Connection) []
        "Puts the connection back into its initial state." "";
    Restore "restore" -4 [1 1 1] Write One Selected "2.6.0" (Keyspace Write Dangerous; W)
        [Generic Headers Short Data Content Dependent] "Imports a payload from DUMP under a key."
        "key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ count]";
    RingkvAlone "ringkv.alone" -3 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Runs one command in the given database, on any keys that the shard serves." "";
    RingkvAttempt "ringkv.attempt" -5 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Tries a blocking command once, and registers a waiter." "feed waiter mode argument...";
    RingkvCount "ringkv.count" 4 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Counts one chunk of a range's keys." "";
    RingkvExec "ringkv.exec" -2 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Runs a list of commands atomically." "";
    RingkvFeed "ringkv.feed" 2 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Turns the connection into a feed of messages and wake-ups." "feed";
    RingkvFlush "ringkv.flush" -4 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Deletes one chunk of a range's keys." "";
    RingkvGet "ringkv.get" 2 [1 1 1] Read One Selected "7.0.0" (Read String Fast; R)
        [String Values Long Touches Uncacheable] "Reads a string with its version and TTL." "key";
    RingkvHello "ringkv.hello" -5 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Introduces a router to a shard." "";
    RingkvIn "ringkv.in" -3 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Runs one command in the given database." "";
    RingkvInsert "ringkv.insert" -4 [1 -1 3] Write Sum Selected "7.0.0"
        (Keyspace Write Dangerous; W) [String Headers Long Data Content Dependent]
        "Writes the strings whose keys are absent, and counts them. An expiry of 0 means none."
        "(key value unix-time-milliseconds)...";
    RingkvList "ringkv.list" -4 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Lists or counts one chunk of the keys in several ranges." "";
    RingkvLoad "ringkv.load" -6 [1 1 1] Write One Denied "7.0.0" (Keyspace Write Dangerous; W)
        [Generic Values Long Data Content Dependent]
        "Stages a part of a collection, and writes the key with the last part."
        "key load-id offset [REPLACE] [LAST unix-time-milliseconds] DATA piece...";
    RingkvPut "ringkv.put" -3 [1 1 1] Write One Selected "7.0.0" (Write String; W)
        [String Values Long Data Content Dependent]
        "Writes a string, optionally only if its version matches or it is absent."
        "key value [IFNONE|IFMATCH version] [PX milliseconds] [OLD]";
    RingkvRemove "ringkv.remove" -2 [1 1 1] Write One Selected "7.0.0" (Keyspace Write; W)
        [Generic Values Long None Content Dependent]
        "Removes a key, optionally only if its version matches." "key [IFMATCH version]";
    RingkvRename "ringkv.rename" -5 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Runs one step of a RENAME across shards." "";
    RingkvResume "ringkv.resume" 3 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Unblocks a range in which this connection's commands were refused." "";
    RingkvScan "ringkv.scan" -4 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Lists one chunk of a range's keys." "";
    RingkvScripts "ringkv.scripts" -3 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Runs one command whose scripts may be given by their digests." "";
    RingkvSession "ringkv.session" -4 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Opens this connection's session, and acknowledges its replies." "";
    RingkvSettle "ringkv.settle" 3 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Closes the session of a lost connection, and returns its receipts." "";
    RingkvTxn "ringkv.txn" -2 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Runs one step of a transaction across shards." "";
    RingkvWatch "ringkv.watch" -2 [0 0 0] Internal One Denied "7.0.0" (Admin) []
        "Waits until the shard's ranges differ from the caller's view." "";
    Role "role" 1 [0 0 0] Server One Open "2.8.12" (Admin Fast Dangerous) []
        "Always replies with the role master." "";
    RPop "rpop" -2 [1 1 1] Write One Selected "1.0.0" (Write List Fast; RW)
        [List Values Long None Content Dependent] "Takes elements off the end of a list."
        "key [count]";
    RPopLPush "rpoplpush" 3 [1 2 1] Write Together Selected "1.2.0" (Write List; RW W)
        [List Values Long None Content Dependent] "Same as LMOVE with RIGHT LEFT."
        "source destination";
    RPush "rpush" -3 [1 1 1] Write One Selected "1.0.0" (Write List Fast; W)
        [List Values Short Data Content Dependent] "Adds elements at the end of a list."
        "key element...";
    RPushX "rpushx" -3 [1 1 1] Write One Selected "2.2.0" (Write List Fast; W)
        [List Values Short Data Content Dependent] "Like RPUSH, but only if the list exists."
        "key element...";
    SAdd "sadd" -3 [1 1 1] Write One Selected "1.0.0" (Write Set Fast; W)
        [Set Values Short Data Content Dependent] "Puts members into a set." "key member...";
    Scan "scan" -2 [0 0 0] Range One Selected "2.8.0" (Keyspace Read) []
        "Lists the keys of all shards, one page per call."
        "cursor [MATCH pattern] [COUNT count] [TYPE type]";
    SCard "scard" 2 [1 1 1] Read One Selected "1.0.0" (Read Set Fast; Any)
        [Set Values Short Touches Cacheable] "Counts the members of a set." "key";
    Script "script" -2 [0 0 0] Server One Open "2.6.0" () []
        "Loads, checks or drops cached Lua scripts." "subcommand [argument]...";
    SDiff "sdiff" -2 [1 -1 1] Read Together Selected "1.0.0" (Read Set; R)
        [Set Values Long Touches Cacheable] "Lists the members that are only in the first set."
        "key...";
    SDiffStore "sdiffstore" -3 [1 -1 1] Write Together Selected "1.0.0" (Write Set; W R)
        [Set Values Long Data Content Dependent] "Like SDIFF, but writes the result to a key."
        "destination key...";
    Select "select" 2 [0 0 0] Connection One Select "1.0.0" (Fast Connection) []
        "Switches this connection to a database." "database";
    Sentinel "sentinel" -2 [0 0 0] Server One Open "2.8.4" () []
        "Names the router as the primary of any service." "subcommand [argument]...";
    Set "set" -3 [1 1 1] Write One Selected "1.0.0" (Write String; W)
        [String Nothing Short Data Content Independent]
        "Writes a string, with an optional condition and TTL."
        "key value [NX|XX|IFEQ value|IFNE value] [GET] [EX seconds|PX milliseconds|\
         EXAT unix-time-seconds|PXAT unix-time-milliseconds|KEEPTTL]";
    SetBit "setbit" 4 [1 1 1] Write One Selected "2.2.0" (Write Bitmap; RW)
        [String Values Short Data Content Dependent]
        "Writes one bit of a string and replies with the old bit." "key offset value";
    SetEx "setex" 4 [1 1 1] Write One Selected "2.0.0" (Write String; W)
        [String Nothing Short Data Content Independent] "Writes a string with a TTL in seconds."
        "key seconds value";
    SetNx "setnx" 3 [1 1 1] Write One Selected "1.0.0" (Write String Fast; W)
        [String Headers Short Data Content Dependent] "Writes a string unless the key is present."
        "key value";
    SetRange "setrange" 4 [1 1 1] Write One Selected "2.2.0" (Write String; W)
        [String Values Short Data Content Dependent]
        "Writes bytes into a string at an offset, padding with zeros if needed." "key offset value";
    SInter "sinter" -2 [1 -1 1] Read Together Selected "1.0.0" (Read Set; R)
        [Set Values Long Touches Cacheable] "Lists the members that are in all of the sets."
        "key...";
    SInterCard "sintercard" -3 [2 0 1] Read Together Selected "7.0.0" (Read Set; R)
        [Set Values Long Touches Cacheable] "Counts the members that are in all of the sets."
        "number-of-keys key... [LIMIT count]";
    SInterStore "sinterstore" -3 [1 -1 1] Write Together Selected "1.0.0" (Write Set; W R)
        [Set Values Long Data Content Dependent] "Like SINTER, but writes the result to a key."
        "destination key...";
    SIsMember "sismember" 3 [1 1 1] Read One Selected "1.0.0" (Read Set Fast; Any)
        [Set Values Short Touches Cacheable] "Tells whether a set has a member." "key member";
    SlowLog "slowlog" -2 [0 0 0] Server One Open "2.2.12" () []
        "Shows or clears the record of slow commands." "subcommand [argument]...";
    SMembers "smembers" 2 [1 1 1] Read One Selected "1.0.0" (Read Set; R)
        [Set Values Long Touches Cacheable] "Lists the members of a set." "key";
    SMIsMember "smismember" -3 [1 1 1] Read One Selected "6.2.0" (Read Set Fast; R)
        [Set Values Long Touches Cacheable] "Like SISMEMBER, for several members." "key member...";
    SMove "smove" 4 [1 2 1] Write Together Selected "1.0.0" (Write Set Fast; RW W)
        [Set Values Short Incidental Content Dependent]
        "Transfers a member from one set to another, atomically." "source destination member";
    Sort "sort" -2 [1 0 1] Write Together Selected "1.0.0" (Write Set SortedSet List Dangerous; R W)
        [Generic Values Long Data Content Dependent]
        "Orders the elements of a list, set or sorted set."
        "key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA] \
         [STORE destination]";
    SortRo "sort_ro" -2 [1 1 1] Read One Selected "7.0.0" (Read Set SortedSet List Dangerous; R)
        [Generic Values Long Touches Uncacheable] "Like SORT, but without STORE."
        "key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA]";
    SPop "spop" -2 [1 1 1] Write One Selected "1.0.0" (Write Set Fast; RW)
        [Set Values Long None Content Dependent] "Takes random members out of a set." "key [count]";
    SPublish "spublish" 3 [0 0 0] PubSub One Channels "7.0.0" (PubSub Fast) []
        "Like PUBLISH, but spreads its channels over the shards." "shardchannel message";
    SRandMember "srandmember" -2 [1 1 1] Read One Selected "1.0.0" (Read Set; R)
        [Set Values Long Touches Nondeterministic] "Picks members of a set at random."
        "key [count]";
    SRem "srem" -3 [1 1 1] Write One Selected "1.0.0" (Write Set Fast; W)
        [Set Values Short None Content Dependent] "Deletes members from a set." "key member...";
    SScan "sscan" -3 [1 1 1] Read One Selected "2.8.0" (Read Set; R)
        [Set Values Long Touches Nondeterministic] "Lists the members of a set, one page per call."
        "key cursor [MATCH pattern] [COUNT count]";
    SSubscribe "ssubscribe" -2 [0 0 0] PubSub One Channels "7.0.0" (PubSub) []
        "Subscribes to channels of SPUBLISH." "shardchannel...";
    StrLen "strlen" 2 [1 1 1] Read One Selected "2.2.0" (Read String Fast; Any)
        [String Headers Short Touches Cacheable] "Gives a string's size in bytes." "key";
    Subscribe "subscribe" -2 [0 0 0] PubSub One Channels "2.0.0" (PubSub) []
        "Subscribes to channels." "channel...";
    SubStr "substr" 4 [1 1 1] Read One Selected "1.0.0" (Read String; R)
        [String Values Long Touches Cacheable] "Same as GETRANGE." "key start end";
    SUnion "sunion" -2 [1 -1 1] Read Together Selected "1.0.0" (Read Set; R)
        [Set Values Long Touches Cacheable] "Lists the members that are in any of the sets."
        "key...";
    SUnionStore "sunionstore" -3 [1 -1 1] Write Together Selected "1.0.0" (Write Set; W R)
        [Set Values Long Data Content Dependent] "Like SUNION, but writes the result to a key."
        "destination key...";
    SUnsubscribe "sunsubscribe" -1 [0 0 0] PubSub One Open "7.0.0" (PubSub) []
        "Unsubscribes from the given channels of SPUBLISH, or from all." "[shardchannel]...";
    Time "time" 1 [0 0 0] Server One Open "2.6.0" (Fast) []
        "Reads the clock, as Unix seconds and microseconds." "";
    Touch "touch" -2 [1 -1 1] Read Sum Selected "3.2.1" (Keyspace Read Fast; Any)
        [Generic Headers Long Touches Uncacheable] "Counts existing keys, and marks them as used."
        "key...";
    Ttl "ttl" 2 [1 1 1] Read One Selected "1.0.0" (Keyspace Read Fast; R)
        [Generic Headers Short Inspects Nondeterministic] "Shows a key's remaining TTL in seconds."
        "key";
    Type "type" 2 [1 1 1] Read One Selected "1.0.0" (Keyspace Read Fast; Any)
        [Generic Headers Short Inspects Cacheable]
        "Names the type of a key's value, or none." "key";
    Unlink "unlink" -2 [1 -1 1] Write Sum Selected "4.0.0" (Keyspace Write Fast; W)
        [Generic Headers Short None Content Independent] "Same as DEL." "key...";
    Unsubscribe "unsubscribe" -1 [0 0 0] PubSub One Open "2.0.0" (PubSub) []
        "Unsubscribes from the given channels, or from all." "[channel]...";
    Unwatch "unwatch" 1 [0 0 0] Connection One Open "2.2.0" (Fast Transaction) []
        "Cancels every WATCH of this connection." "";
    Wait "wait" 3 [0 0 0] Server One Open "3.0.0" (Blocking Connection) []
        "Counts the followers known to have all earlier writes." "numreplicas timeout";
    WaitAof "waitaof" 4 [0 0 0] Server One Open "7.2.0" (Blocking Connection) []
        "Counts the replicas known to have synced all earlier writes."
        "numlocal numreplicas timeout";
    Watch "watch" -2 [1 -1 1] Read Versions Selected "2.2.0" (Fast Transaction; Any)
        [Generic Values Long Touches Cacheable]
        "Makes the next EXEC abort if one of the keys changes first." "key...";
    XAck "xack" -4 [1 1 1] Write One Selected "5.0.0" (Write Stream Fast; W)
        [Stream Values Short None Deliveries Dependent]
        "Marks stream entries as processed by a consumer group." "key group id...";
    XAckDel "xackdel" -6 [1 1 1] Write One Selected "8.2.0" (Write Stream Fast; W)
        [Stream Values Short None Content Dependent]
        "Acknowledges stream entries for a consumer group, and deletes them."
        "key group [KEEPREF|DELREF|ACKED] IDS count id...";
    XAdd "xadd" -5 [1 1 1] Write One Selected "5.0.0" (Write Stream Fast; W)
        [Stream Values Short Data Content Dependent] "Adds an entry at the end of a stream."
        "key [NOMKSTREAM] [KEEPREF|DELREF|ACKED] [(MAXLEN|MINID) threshold [LIMIT count]] id \
         (field value)...";
    XAutoClaim "xautoclaim" -6 [1 1 1] Write One Selected "6.2.0" (Write Stream Fast; W)
        [Stream Values Long Incidental Deliveries Dependent]
        "Like XCLAIM, but finds the idle entries itself."
        "key group consumer milliseconds id [COUNT count] [JUSTID]";
    XClaim "xclaim" -6 [1 1 1] Write One Selected "5.0.0" (Write Stream Fast; W)
        [Stream Values Long Incidental Deliveries Dependent]
        "Reassigns pending entries that have been idle for long enough."
        "key group consumer milliseconds id... [IDLE milliseconds] [TIME unix-time-milliseconds] \
         [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]";
    XDel "xdel" -3 [1 1 1] Write One Selected "5.0.0" (Write Stream Fast; W)
        [Stream Values Short None Content Dependent] "Deletes entries from a stream." "key id...";
    XDelEx "xdelex" -5 [1 1 1] Write One Selected "8.2.0" (Write Stream Fast; W)
        [Stream Values Short None Content Dependent]
        "Like XDEL, but can take the consumer groups into account."
        "key [KEEPREF|DELREF|ACKED] IDS count id...";
    // Many consumers create their group at every start, and expect BUSYGROUP even on a full disk.
    XGroup "xgroup" -2 [2 2 1] Write One Selected "5.0.0" (; W)
        [Stream Values Long Incidental Groups Dependent] "Manages the consumer groups of a stream."
        "subcommand [key] [group] [argument]...";
    XInfo "xinfo" -2 [2 2 1] Read One Selected "5.0.0" (; R)
        [Stream Values Long Touches Nondeterministic]
        "Describes a stream, its groups or their consumers." "subcommand [key] [argument]...";
    XLen "xlen" 2 [1 1 1] Read One Selected "5.0.0" (Read Stream Fast; Any)
        [Stream Values Short Touches Cacheable] "Counts the entries of a stream." "key";
    XPending "xpending" -3 [1 1 1] Read One Selected "5.0.0" (Read Stream; R)
        [Stream Values Long Touches Nondeterministic]
        "Shows the entries that a group has received but not acknowledged."
        "key group [[IDLE milliseconds] first last count [consumer]]";
    XRange "xrange" -4 [1 1 1] Read One Selected "5.0.0" (Read Stream; R)
        [Stream Values Long Touches Cacheable]
        "Reads the stream entries between two IDs." "key first last [COUNT count]";
    XRead "xread" -4 [2 0 1] Read Together Selected "5.0.0" (Read Stream Blocking; R)
        [Stream Values Long Touches Cacheable]
        "Reads the entries after an ID, optionally waiting for them."
        "[COUNT count] [BLOCK milliseconds] STREAMS key... id...";
    XReadGroup "xreadgroup" -7 [5 0 1] Write Together Selected "5.0.0" (Write Stream Blocking; R)
        [Stream Values Long Incidental Deliveries Dependent]
        "Like XREAD, but shares the entries among a group's consumers."
        "GROUP group consumer [COUNT count] [BLOCK milliseconds] [NOACK] STREAMS key... id...";
    XRevRange "xrevrange" -4 [1 1 1] Read One Selected "5.0.0" (Read Stream; R)
        [Stream Values Long Touches Cacheable] "Like XRANGE, but newest first."
        "key last first [COUNT count]";
    XSetId "xsetid" -3 [1 1 1] Write One Selected "5.0.0" (Write Stream Fast; W)
        [Stream Values Long Data Content Dependent] "Overwrites the last ID of a stream."
        "key id [ENTRIESADDED count] [MAXDELETEDID id]";
    XTrim "xtrim" -4 [1 1 1] Write One Selected "5.0.0" (Write Stream; W)
        [Stream Values Short None Content Dependent] "Deletes the oldest entries of a stream."
        "key (MAXLEN|MINID) threshold [LIMIT count] [KEEPREF|DELREF|ACKED]";
    ZAdd "zadd" -4 [1 1 1] Write One Selected "1.2.0" (Write SortedSet Fast; W)
        [SortedSet Values Short Data Content Dependent]
        "Puts members into a sorted set, or changes their scores."
        "key [NX|XX] [GT|LT] [CH] [INCR] (score member)...";
    ZCard "zcard" 2 [1 1 1] Read One Selected "1.2.0" (Read SortedSet Fast; Any)
        [SortedSet Values Short Touches Cacheable] "Counts the members of a sorted set." "key";
    ZCount "zcount" 4 [1 1 1] Read One Selected "2.0.0" (Read SortedSet Fast; R)
        [SortedSet Values Long Touches Cacheable] "Counts the members between two scores."
        "key min max";
    ZDiff "zdiff" -3 [2 0 1] Read Together Selected "6.2.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable]
        "Lists the members that are only in the first sorted set."
        "number-of-keys key... [WITHSCORES]";
    ZDiffStore "zdiffstore" -4 [3 0 1] Write Together Selected "6.2.0" (Write SortedSet; W R)
        [SortedSet Values Long Data Content Dependent] "Like ZDIFF, but writes the result to a key."
        "destination number-of-keys key...";
    ZIncrBy "zincrby" 4 [1 1 1] Write One Selected "1.2.0" (Write SortedSet Fast; RW)
        [SortedSet Values Short Data Content Dependent] "Adds a number to a member's score."
        "key amount member";
    ZInter "zinter" -3 [2 0 1] Read Together Selected "6.2.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable]
        "Lists the members that are in all of the sorted sets."
        "number-of-keys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)] [WITHSCORES]";
    ZInterCard "zintercard" -3 [2 0 1] Read Together Selected "7.0.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable]
        "Counts the members that are in all of the sorted sets."
        "number-of-keys key... [LIMIT count]";
    ZInterStore "zinterstore" -4 [3 0 1] Write Together Selected "2.0.0" (Write SortedSet; W R)
        [SortedSet Values Long Data Content Dependent]
        "Like ZINTER, but writes the result to a key."
        "destination number-of-keys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)]";
    ZLexCount "zlexcount" 4 [1 1 1] Read One Selected "2.8.9" (Read SortedSet Fast; R)
        [SortedSet Values Long Touches Cacheable] "Counts the members between two names."
        "key min max";
    ZMPop "zmpop" -4 [2 0 1] Write Together Selected "7.0.0" (Write SortedSet; RW)
        [SortedSet Values Long None Content Dependent]
        "Pops from the first sorted set that has members."
        "number-of-keys key... (MIN|MAX) [COUNT count]";
    ZMScore "zmscore" -3 [1 1 1] Read One Selected "6.2.0" (Read SortedSet Fast; R)
        [SortedSet Values Long Touches Cacheable] "Like ZSCORE, for several members."
        "key member...";
    ZPopMax "zpopmax" -2 [1 1 1] Write One Selected "5.0.0" (Write SortedSet Fast; RW)
        [SortedSet Values Long None Content Dependent]
        "Takes the members with the highest scores out of a sorted set." "key [count]";
    ZPopMin "zpopmin" -2 [1 1 1] Write One Selected "5.0.0" (Write SortedSet Fast; RW)
        [SortedSet Values Long None Content Dependent]
        "Takes the members with the lowest scores out of a sorted set." "key [count]";
    ZRandMember "zrandmember" -2 [1 1 1] Read One Selected "6.2.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Nondeterministic] "Picks members of a sorted set at random."
        "key [count [WITHSCORES]]";
    ZRange "zrange" -4 [1 1 1] Read One Selected "1.2.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable]
        "Reads the members between two ranks, scores or names."
        "key min max [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]";
    ZRangeByLex "zrangebylex" -4 [1 1 1] Read One Selected "2.8.9" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable] "Same as ZRANGE with BYLEX."
        "key min max [LIMIT offset count]";
    ZRangeByScore "zrangebyscore" -4 [1 1 1] Read One Selected "1.0.5" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable] "Same as ZRANGE with BYSCORE."
        "key min max [WITHSCORES] [LIMIT offset count]";
    ZRangeStore "zrangestore" -5 [1 2 1] Write Together Selected "6.2.0" (Write SortedSet; W R)
        [SortedSet Values Long Data Content Dependent]
        "Like ZRANGE, but writes the result to a key."
        "destination source min max [BYSCORE|BYLEX] [REV] [LIMIT offset count]";
    ZRank "zrank" -3 [1 1 1] Read One Selected "2.0.0" (Read SortedSet Fast; R)
        [SortedSet Values Long Touches Cacheable]
        "Gives a member's position, counting from the lowest score." "key member [WITHSCORE]";
    ZRem "zrem" -3 [1 1 1] Write One Selected "1.2.0" (Write SortedSet Fast; W)
        [SortedSet Values Short None Content Dependent] "Deletes members from a sorted set."
        "key member...";
    ZRemRangeByLex "zremrangebylex" 4 [1 1 1] Write One Selected "2.8.9" (Write SortedSet; W)
        [SortedSet Values Short None Content Dependent] "Deletes the members between two names."
        "key min max";
    ZRemRangeByRank "zremrangebyrank" 4 [1 1 1] Write One Selected "2.0.0" (Write SortedSet; W)
        [SortedSet Values Short None Content Dependent] "Deletes the members between two ranks."
        "key start end";
    ZRemRangeByScore "zremrangebyscore" 4 [1 1 1] Write One Selected "1.2.0" (Write SortedSet; W)
        [SortedSet Values Short None Content Dependent] "Deletes the members between two scores."
        "key min max";
    ZRevRange "zrevrange" -4 [1 1 1] Read One Selected "1.2.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable] "Same as ZRANGE with REV."
        "key start end [WITHSCORES]";
    ZRevRangeByLex "zrevrangebylex" -4 [1 1 1] Read One Selected "2.8.9" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable] "Same as ZRANGE with BYLEX and REV."
        "key max min [LIMIT offset count]";
    ZRevRangeByScore "zrevrangebyscore" -4 [1 1 1] Read One Selected "2.2.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable] "Same as ZRANGE with BYSCORE and REV."
        "key max min [WITHSCORES] [LIMIT offset count]";
    ZRevRank "zrevrank" -3 [1 1 1] Read One Selected "2.0.0" (Read SortedSet Fast; R)
        [SortedSet Values Long Touches Cacheable]
        "Gives a member's position, counting from the highest score." "key member [WITHSCORE]";
    ZScan "zscan" -3 [1 1 1] Read One Selected "2.8.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Nondeterministic]
        "Lists the members and scores of a sorted set, one page per call."
        "key cursor [MATCH pattern] [COUNT count] [NOSCORES]";
    ZScore "zscore" 3 [1 1 1] Read One Selected "1.2.0" (Read SortedSet Fast; R)
        [SortedSet Values Short Touches Cacheable] "Reads a member's score." "key member";
    ZUnion "zunion" -3 [2 0 1] Read Together Selected "6.2.0" (Read SortedSet; R)
        [SortedSet Values Long Touches Cacheable]
        "Lists the members that are in any of the sorted sets."
        "number-of-keys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)] [WITHSCORES]";
    ZUnionStore "zunionstore" -4 [3 0 1] Write Together Selected "2.0.0" (Write SortedSet; W R)
        [SortedSet Values Long Data Content Dependent]
        "Like ZUNION, but writes the result to a key."
        "destination number-of-keys key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)]";
}
