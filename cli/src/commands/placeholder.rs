//! Shell. `ringkv placeholder`: a hidden command that idles. The pods that hold the nodes of a
//! hibernated cluster run it, because the image has no other program.

use crate::cluster_client::block_on;
use crate::failure::Failure;

pub(crate) fn run() -> Result<(), Failure> {
    block_on(async { shell::signal::shutdown(false).await.map(drop).map_err(Failure::other) })
}
