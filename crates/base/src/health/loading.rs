//! Asks a silent node whether it is loading its directory. Such a node has no users yet, so the question needs neither a login nor TLS.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// It does no harm to a node that has begun to serve.
pub const QUESTION: &[u8] = b"PING are-you-loading\r\n";
/// The reply to `QUESTION` from a node that is still loading.
pub const ANSWER: &[u8; 10] = b"-LOADING\r\n";
const TIMEOUT: Duration = Duration::from_millis(300);

/// Whether the node at `address` says that it is loading; false on an error or a timeout.
pub async fn is_loading(address: &str) -> bool {
    let ask = async {
        let (mut socket, mut answer) = (TcpStream::connect(address).await?, [0; ANSWER.len()]);
        socket.write_all(QUESTION).await?;
        socket.read_exact(&mut answer).await.map(|_| answer == *ANSWER)
    };
    matches!(tokio::time::timeout(TIMEOUT, ask).await, Ok(Ok(true)))
}
