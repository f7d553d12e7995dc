//! Pure. The rows of the command table, sorted by name.

use super::{CommandSpec, Keys, Kind, Spread};

/// Builds the table and the enum of its rows:
/// `Id name arity [first last step] kind spread since summary syntax`.
macro_rules! commands {
    ($($id:ident $name:literal $arity:literal [$first:literal $last:literal $step:literal]
       $kind:ident $spread:ident $since:literal $summary:literal $syntax:literal;)*) => {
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
            since: $since,
            summary: $summary,
            syntax: $syntax,
        },)*];
    };
}

#[rustfmt::skip]
commands! {
    Acl "acl" -2 [0 0 0] Server One "6.0.0" "Reports the current user."
        "subcommand [argument]...";
    Append "append" 3 [1 1 1] Write One "2.0.0" "Appends a string to the value of a key."
        "key value";
    Auth "auth" -2 [0 0 0] Connection One "1.0.0" "Authenticates the connection."
        "[username] password";
    BitCount "bitcount" -2 [1 1 1] Read One "2.6.0"
        "Counts the number of set bits in a string." "key [start end [BYTE|BIT]]";
    BitField "bitfield" -2 [1 1 1] Write One "3.2.0"
        "Performs arbitrary bitfield integer operations on strings."
        "key [GET encoding offset|OVERFLOW (WRAP|SAT|FAIL)|SET encoding offset value|\
         INCRBY encoding offset increment]...";
    BitFieldRo "bitfield_ro" -2 [1 1 1] Read One "6.0.0"
        "Performs arbitrary read-only bitfield integer operations on strings."
        "key [GET encoding offset]...";
    BitOp "bitop" -4 [2 -1 1] Write Together "2.6.0"
        "Performs bitwise operations on multiple strings, and stores the result."
        "(AND|OR|XOR|NOT) destination key...";
    BitPos "bitpos" -3 [1 1 1] Read One "2.8.7"
        "Finds the first set or clear bit in a string." "key bit [start [end [BYTE|BIT]]]";
    Client "client" -2 [0 0 0] Connection One "2.4.0" "Manages the client connection."
        "subcommand [argument]...";
    Command "command" -1 [0 0 0] Server One "2.8.13" "Returns details about the commands."
        "[subcommand] [argument]...";
    Config "config" -2 [0 0 0] Server One "2.0.0" "Reads configuration parameters."
        "subcommand [argument]...";
    Copy "copy" -3 [1 2 1] Write Together "6.2.0" "Copies the value of a key to a new key."
        "source destination [DB database] [REPLACE]";
    DbSize "dbsize" 1 [0 0 0] Range Sum "1.0.0" "Returns the number of keys." "";
    Decr "decr" 2 [1 1 1] Write One "1.0.0" "Decrements the integer value of a key by one." "key";
    DecrBy "decrby" 3 [1 1 1] Write One "1.0.0"
        "Decrements the integer value of a key by a number." "key decrement";
    Del "del" -2 [1 -1 1] Write Sum "1.0.0" "Deletes keys." "key...";
    Discard "discard" 1 [0 0 0] Connection One "2.0.0" "Discards a transaction." "";
    Dump "dump" 2 [1 1 1] Read One "2.6.0"
        "Returns a serialized representation of the value stored at a key." "key";
    Echo "echo" 2 [0 0 0] Connection One "1.0.0" "Returns the given string." "message";
    Eval "eval" -3 [3 0 1] Write Together "2.6.0" "Executes a server-side Lua script."
        "script number-of-keys [key]... [argument]...";
    EvalRo "eval_ro" -3 [3 0 1] Read Together "7.0.0"
        "Executes a read-only server-side Lua script."
        "script number-of-keys [key]... [argument]...";
    EvalSha "evalsha" -3 [3 0 1] Write Together "2.6.0"
        "Executes a server-side Lua script by SHA1 digest."
        "sha1 number-of-keys [key]... [argument]...";
    EvalShaRo "evalsha_ro" -3 [3 0 1] Read Together "7.0.0"
        "Executes a read-only server-side Lua script by SHA1 digest."
        "sha1 number-of-keys [key]... [argument]...";
    Exec "exec" 1 [0 0 0] Connection One "1.2.0" "Executes all commands in a transaction." "";
    Exists "exists" -2 [1 -1 1] Read Sum "1.0.0" "Determines how many of the keys exist." "key...";
    Expire "expire" -3 [1 1 1] Write One "1.0.0" "Sets the expiration time of a key in seconds."
        "key seconds [NX|XX|GT|LT]";
    ExpireAt "expireat" -3 [1 1 1] Write One "1.2.0"
        "Sets the expiration time of a key to a Unix timestamp."
        "key unix-time-seconds [NX|XX|GT|LT]";
    ExpireTime "expiretime" 2 [1 1 1] Read One "7.0.0"
        "Returns the expiration time of a key as a Unix timestamp." "key";
    FlushAll "flushall" -1 [0 0 0] Range Ok "1.0.0" "Removes all keys." "[ASYNC|SYNC]";
    FlushDb "flushdb" -1 [0 0 0] Range Ok "1.0.0" "Removes all keys." "[ASYNC|SYNC]";
    Get "get" 2 [1 1 1] Read One "1.0.0" "Returns the string value of a key." "key";
    GetBit "getbit" 3 [1 1 1] Read One "2.2.0" "Returns a bit value by offset." "key offset";
    GetDel "getdel" 2 [1 1 1] Write One "6.2.0"
        "Returns the string value of a key after deleting the key." "key";
    GetEx "getex" -2 [1 1 1] Write One "6.2.0"
        "Returns the string value of a key after setting its expiration time."
        "key [EX seconds|PX milliseconds|EXAT unix-time-seconds|PXAT unix-time-milliseconds|\
         PERSIST]";
    GetRange "getrange" 4 [1 1 1] Read One "2.4.0"
        "Returns a substring of the string stored at a key." "key start end";
    GetSet "getset" 3 [1 1 1] Write One "1.0.0"
        "Returns the previous string value of a key after setting it to a new value." "key value";
    HDel "hdel" -3 [1 1 1] Write One "2.0.0" "Deletes fields of a hash." "key field...";
    Hello "hello" -1 [0 0 0] Connection One "6.0.0" "Handshakes with the server."
        "[protocol] [AUTH username password] [SETNAME name]";
    HExists "hexists" 3 [1 1 1] Read One "2.0.0" "Determines whether a field exists in a hash."
        "key field";
    HGet "hget" 3 [1 1 1] Read One "2.0.0" "Returns the value of a field in a hash." "key field";
    HGetAll "hgetall" 2 [1 1 1] Read One "2.0.0" "Returns all fields and values in a hash." "key";
    HIncrBy "hincrby" 4 [1 1 1] Write One "2.0.0"
        "Increments the integer value of a field in a hash by a number." "key field increment";
    HIncrByFloat "hincrbyfloat" 4 [1 1 1] Write One "2.6.0"
        "Increments the floating point value of a field by a number." "key field increment";
    HKeys "hkeys" 2 [1 1 1] Read One "2.0.0" "Returns all fields in a hash." "key";
    HLen "hlen" 2 [1 1 1] Read One "2.0.0" "Returns the number of fields in a hash." "key";
    HMGet "hmget" -3 [1 1 1] Read One "2.0.0" "Returns the values of the given fields in a hash."
        "key field...";
    HMSet "hmset" -4 [1 1 1] Write One "2.0.0" "Sets the values of multiple fields."
        "key (field value)...";
    HScan "hscan" -3 [1 1 1] Read One "2.8.0" "Iterates over fields and values of a hash."
        "key cursor [MATCH pattern] [COUNT count]";
    HSet "hset" -4 [1 1 1] Write One "2.0.0" "Creates or modifies the value of a field in a hash."
        "key (field value)...";
    HSetNx "hsetnx" 4 [1 1 1] Write One "2.0.0"
        "Sets the value of a field in a hash only when the field doesn't exist." "key field value";
    HStrLen "hstrlen" 3 [1 1 1] Read One "3.2.0" "Returns the length of the value of a field."
        "key field";
    HVals "hvals" 2 [1 1 1] Read One "2.0.0" "Returns all values in a hash." "key";
    Incr "incr" 2 [1 1 1] Write One "1.0.0" "Increments the integer value of a key by one." "key";
    IncrBy "incrby" 3 [1 1 1] Write One "1.0.0"
        "Increments the integer value of a key by a number." "key increment";
    IncrByFloat "incrbyfloat" 3 [1 1 1] Write One "2.6.0"
        "Increments the floating point value of a key by a number." "key increment";
    Info "info" -1 [0 0 0] Server One "1.0.0"
        "Returns information and statistics about the server." "[section]...";
    Keys "keys" 2 [0 0 0] Range Elements "1.0.0" "Returns all key names that match a pattern."
        "pattern";
    Lcs "lcs" -3 [1 2 1] Read Together "7.0.0" "Finds the longest common subsequence."
        "key1 key2 [LEN] [IDX] [MINMATCHLEN minimum] [WITHMATCHLEN]";
    Memory "memory" -2 [2 2 1] Read One "4.0.0" "Estimates the memory usage of a key."
        "USAGE [key] [SAMPLES samples]";
    MGet "mget" -2 [1 -1 1] Read Elements "1.0.0" "Returns the string values of one or more keys."
        "key...";
    Module "module" -2 [0 0 0] Server One "4.0.0" "Lists modules. The list is always empty."
        "subcommand [argument]...";
    Move "move" 3 [1 1 1] Write One "1.0.0" "Moves a key to another database." "key database";
    MSet "mset" -3 [1 -1 2] Write Ok "1.0.1" "Sets the string values of one or more keys."
        "(key value)...";
    MSetNx "msetnx" -3 [1 -1 2] Write Together "1.0.1"
        "Sets the string values of one or more keys only when all keys don't exist."
        "(key value)...";
    Multi "multi" 1 [0 0 0] Connection One "1.2.0" "Starts a transaction." "";
    Object "object" -2 [2 2 1] Read One "2.2.3" "Reports how the value of a key is stored."
        "(ENCODING|REFCOUNT|IDLETIME) [key]";
    Persist "persist" 2 [1 1 1] Write One "2.2.0" "Removes the expiration time of a key." "key";
    PExpire "pexpire" -3 [1 1 1] Write One "2.6.0"
        "Sets the expiration time of a key in milliseconds." "key milliseconds [NX|XX|GT|LT]";
    PExpireAt "pexpireat" -3 [1 1 1] Write One "2.6.0"
        "Sets the expiration time of a key to a Unix milliseconds timestamp."
        "key unix-time-milliseconds [NX|XX|GT|LT]";
    PExpireTime "pexpiretime" 2 [1 1 1] Read One "7.0.0"
        "Returns the expiration time of a key as a Unix milliseconds timestamp." "key";
    Ping "ping" -1 [0 0 0] Connection One "1.0.0" "Returns the server's liveliness response."
        "[message]";
    PSetEx "psetex" 4 [1 1 1] Write One "2.6.0"
        "Sets both string value and expiration time in milliseconds of a key."
        "key milliseconds value";
    PTtl "pttl" 2 [1 1 1] Read One "2.6.0" "Returns the expiration time in milliseconds of a key."
        "key";
    Quit "quit" -1 [0 0 0] Connection One "1.0.0" "Closes the connection." "";
    RandomKey "randomkey" 1 [0 0 0] Range One "1.0.0" "Returns a random key name." "";
    ReadOnly "readonly" 1 [0 0 0] Connection One "3.0.0"
        "Permits stale reads. Has no effect: reads are never stale." "";
    ReadWrite "readwrite" 1 [0 0 0] Connection One "3.0.0" "Undoes READONLY." "";
    Rename "rename" 3 [1 2 1] Write Together "1.0.0"
        "Renames a key and overwrites the destination." "key newkey";
    RenameNx "renamenx" 3 [1 2 1] Write Together "1.0.0"
        "Renames a key only when the target key name doesn't exist." "key newkey";
    Reset "reset" 1 [0 0 0] Connection One "6.2.0" "Resets the connection." "";
    Restore "restore" -4 [1 1 1] Write One "2.6.0"
        "Creates a key from the serialized representation of a value."
        "key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ count]";
    RingkvCount "ringkv.count" 4 [0 0 0] Internal One "7.0.0" "Counts keys in part of a range." "";
    RingkvExec "ringkv.exec" -2 [0 0 0] Internal One "7.0.0" "Runs commands atomically." "";
    RingkvFlush "ringkv.flush" -4 [0 0 0] Internal One "7.0.0" "Removes keys in part of a range."
        "";
    RingkvGet "ringkv.get" 2 [1 1 1] Read One "7.0.0"
        "Returns the value, version and time to live of a key." "key";
    RingkvHello "ringkv.hello" -5 [0 0 0] Internal One "7.0.0" "Identifies the client as a router."
        "";
    RingkvIn "ringkv.in" -3 [0 0 0] Internal One "7.0.0" "Runs a command in another database." "";
    RingkvPut "ringkv.put" -3 [1 1 1] Write One "7.0.0"
        "Sets the value of a key, optionally conditional on its current version."
        "key value [IFNONE|IFMATCH version] [PX milliseconds] [OLD]";
    RingkvRemove "ringkv.remove" -2 [1 1 1] Write One "7.0.0"
        "Deletes a key, optionally conditional on its current version." "key [IFMATCH version]";
    RingkvRename "ringkv.rename" -5 [0 0 0] Internal One "7.0.0" "Runs one step of a RENAME." "";
    RingkvResume "ringkv.resume" 3 [0 0 0] Internal One "7.0.0"
        "Resumes this connection's commands on a range that was refused." "";
    RingkvScan "ringkv.scan" -4 [0 0 0] Internal One "7.0.0" "Returns keys in part of a range." "";
    RingkvWatch "ringkv.watch" 2 [0 0 0] Internal One "7.0.0"
        "Waits until the ranges that the shard serves differ from the caller's view." "";
    Role "role" 1 [0 0 0] Server One "2.8.12" "Returns the replication role." "";
    Scan "scan" -2 [0 0 0] Range One "2.8.0" "Iterates over the key names."
        "cursor [MATCH pattern] [COUNT count] [TYPE type]";
    Script "script" -2 [0 0 0] Server One "2.6.0" "Manages the Lua script cache."
        "subcommand [argument]...";
    Select "select" 2 [0 0 0] Connection One "1.0.0" "Changes the selected database." "database";
    Set "set" -3 [1 1 1] Write One "1.0.0" "Sets the string value of a key."
        "key value [NX|XX] [GET] [EX seconds|PX milliseconds|EXAT unix-time-seconds|\
         PXAT unix-time-milliseconds|KEEPTTL]";
    SetBit "setbit" 4 [1 1 1] Write One "2.2.0"
        "Sets or clears the bit at offset of the string value." "key offset value";
    SetEx "setex" 4 [1 1 1] Write One "2.0.0" "Sets the string value and expiration time of a key."
        "key seconds value";
    SetNx "setnx" 3 [1 1 1] Write One "1.0.0"
        "Sets the string value of a key only when the key doesn't exist." "key value";
    SetRange "setrange" 4 [1 1 1] Write One "2.2.0"
        "Overwrites a part of a string value with another by an offset." "key offset value";
    SlowLog "slowlog" -2 [0 0 0] Server One "2.2.12" "Reads or resets the slow log."
        "subcommand [argument]...";
    StrLen "strlen" 2 [1 1 1] Read One "2.2.0" "Returns the length of a string value." "key";
    SubStr "substr" 4 [1 1 1] Read One "1.0.0" "Returns a substring from a string value."
        "key start end";
    Time "time" 1 [0 0 0] Server One "2.6.0" "Returns the server time." "";
    Touch "touch" -2 [1 -1 1] Read Sum "3.2.1"
        "Returns the number of existing keys out of those specified." "key...";
    Ttl "ttl" 2 [1 1 1] Read One "1.0.0" "Returns the expiration time in seconds of a key." "key";
    Type "type" 2 [1 1 1] Read One "1.0.0" "Determines the type of value stored at a key." "key";
    Unlink "unlink" -2 [1 -1 1] Write Sum "4.0.0" "Deletes keys." "key...";
    Unwatch "unwatch" 1 [0 0 0] Connection One "2.2.0" "Forgets about watched keys." "";
    Wait "wait" 3 [0 0 0] Server One "3.0.0"
        "Returns the number of followers known to have all earlier writes." "numreplicas timeout";
    Watch "watch" -2 [1 -1 1] Read Versions "2.2.0"
        "Monitors changes to keys to determine the execution of a transaction." "key...";
}
