//! Shell. One connection that writes or reads keys, in the protocol of any of the systems.

use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use super::System;
use crate::alternatives::etcd::{self, frames};
use crate::redis_client::Connection;
use crate::redis_client::protocol::command;

const VALUE: &[u8] = &[b'v'; 256];
/// The recommended timeout. The router holds a request until there is a leader.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(1);
/// The other systems leave a request to a failed leader unanswered, so their clients give up early.
const MEMBER_TIMEOUT: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Write,
    Read,
}

pub(super) enum Client {
    Resp(Connection),
    Etcd { client: etcd::Client, n_calls: u32 },
}

impl Client {
    pub(super) fn open(system: System, port: u16) -> anyhow::Result<Self> {
        let timeout = if system == System::Ringkv { ROUTER_TIMEOUT } else { MEMBER_TIMEOUT };
        let stream = TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, port).into(), timeout)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(timeout))?;
        Ok(match system {
            System::Etcd => Self::Etcd { client: etcd::Client::new(stream), n_calls: 0 },
            System::Ringkv | System::Valkey => Self::Resp(Connection::new(port, stream)),
        })
    }

    /// Returns whether the key has its value afterwards. A client must keep to one kind of access.
    pub(super) fn access(&mut self, access: Access, key: &[u8]) -> anyhow::Result<bool> {
        let reply = match self {
            Self::Resp(connection) => {
                connection.send(&match access {
                    Access::Write => command(&[b"SET", key, VALUE]),
                    Access::Read => command(&[b"GET", key]),
                })?;
                connection.reply()?.map_err(anyhow::Error::msg)?.unwrap_or_default()
            }
            Self::Etcd { client, n_calls } => {
                let call = match access {
                    Access::Write => frames::put(*n_calls, key, VALUE),
                    Access::Read => frames::range(*n_calls, key),
                };
                *n_calls += 1;
                client.call(&call, 1)?
            }
        };
        Ok(access == Access::Write || reply.windows(VALUE.len()).any(|bytes| bytes == VALUE))
    }
}
