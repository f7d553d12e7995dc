//! Pure. Reads and writes Redis' RDB files and DUMP payloads.
