//! Shell. Identifies the process behind a connection: asks the kernel for the socket's inode, then
//! finds the process that has it open.

use std::collections::HashMap;
use std::net::SocketAddrV4;

use super::rules::Party;
use crate::process::{self, Process, SocketNumber};

/// A cache of the cluster's processes and their sockets.
#[derive(Default)]
pub(super) struct Lookup {
    supervisor: u32,
    children: Vec<Process>,
    /// The routers that are not children of the supervisor.
    pub(super) routers: Vec<u32>,
    /// The owner of every socket found in the last scan. One scan thus identifies a whole backlog
    /// of connections.
    owners: HashMap<SocketNumber, Party>,
}

impl Lookup {
    /// Returns the cluster process that owns the connection from `local` to `remote`.
    pub(super) fn identify(
        &mut self,
        supervisor: u32,
        local: SocketAddrV4,
        remote: SocketAddrV4,
    ) -> Option<Party> {
        // Inode 0 means that the process has closed the socket.
        let number = socket(local, remote).filter(|number| *number != 0)?;
        if supervisor != self.supervisor {
            *self =
                Self { supervisor, routers: std::mem::take(&mut self.routers), ..Self::default() };
        }
        if !self.owners.contains_key(&number) {
            self.scan();
        }
        if !self.owners.contains_key(&number) {
            // The socket may belong to a new process.
            self.children = process::descendants_of(supervisor);
            self.scan();
        }
        self.owners.get(&number).cloned()
    }

    fn scan(&mut self) {
        let children = self.children.iter().filter_map(|child| Some((child.id, party(child)?)));
        let routers = self.routers.iter().map(|id| (*id, Party::Router));
        let sockets = children
            .chain(routers)
            .chain([(self.supervisor, Party::Coordinator)])
            .flat_map(|(id, party)| {
                process::sockets_of(id).into_iter().map(move |socket| (socket, party.clone()))
            });
        self.owners = sockets.collect();
    }
}

/// Looks up a socket's inode with sock_diag(7). Reading the whole table in /proc would stall all
/// proxied connections for many milliseconds.
#[cfg(target_os = "linux")]
fn socket(local: SocketAddrV4, remote: SocketAddrV4) -> Option<SocketNumber> {
    use rustix::net::{AddressFamily, SocketType, netlink};
    const BY_FAMILY: [u8; 2] = 20_u16.to_ne_bytes();
    const INODE_AT: usize = 84;
    let header = [&72_u32.to_ne_bytes()[..], &BY_FAMILY, &1_u16.to_ne_bytes(), &[0; 8]].concat();
    // IPv4 and TCP in any state. The addresses follow, then "any interface" and "no cookie".
    let mut request = [&header[..], &[2, 6, 0, 0], &[0xff; 4]].concat();
    request.extend([local, remote].iter().flat_map(|end| end.port().to_be_bytes()));
    request
        .extend([local, remote].iter().flat_map(|end| [&end.ip().octets()[..], &[0; 12]].concat()));
    request.extend([&[0; 4][..], &[0xff; 8]].concat());
    let kernel =
        rustix::net::socket(AddressFamily::NETLINK, SocketType::DGRAM, Some(netlink::SOCK_DIAG));
    let (kernel, mut response) = (kernel.ok()?, [0; 512]);
    rustix::io::write(&kernel, &request)
        .and_then(|_| rustix::io::read(&kernel, &mut response))
        .ok()?;
    let inode = u32::from_ne_bytes(*response[INODE_AT..].first_chunk()?);
    (response[4..6] == BY_FAMILY).then_some(inode.into())
}

#[cfg(not(target_os = "linux"))]
const fn socket(_local: SocketAddrV4, _remote: SocketAddrV4) -> Option<SocketNumber> {
    None
}

fn party(process: &Process) -> Option<Party> {
    if process.is("router", "") {
        return Some(Party::Router);
    }
    if process.is("host", "") {
        return process.shard().map(Party::Host);
    }
    let name = process.shard().filter(|_| process.is("node", ""))?;
    Some(Party::Shard(name))
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream};

    use super::*;

    fn v4(address: SocketAddr) -> SocketAddrV4 {
        match address {
            SocketAddr::V4(address) => address,
            SocketAddr::V6(address) => panic!("{address} is not IPv4"),
        }
    }

    #[test]
    fn a_connection_is_attributed_to_its_process() -> anyhow::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let client = TcpStream::connect(listener.local_addr()?)?;
        let (local, remote) = (v4(client.local_addr()?), v4(client.peer_addr()?));
        let mut lookup = Lookup::default();
        let own = std::process::id();
        assert_eq!(lookup.identify(own, local, remote), Some(Party::Coordinator));
        assert_eq!(lookup.identify(1, local, remote), None);
        let nowhere = SocketAddrV4::new(*local.ip(), 1);
        assert_eq!(lookup.identify(own, nowhere, remote), None);
        Ok(())
    }
}
