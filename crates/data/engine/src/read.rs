//! Shell. The read path below the memtables. A lookup finds its SSTs in a [`table_list`], and reads
//! each with a [`table_reader`], unless the [`row_cache`] has the value.

pub(crate) mod cache;
pub(crate) mod failures;
pub(crate) mod lazy_value;
mod page_cache;
pub(crate) mod row_cache;
mod run;
pub(crate) mod table_list;
pub(crate) mod table_reader;
