//! One request to a node, for async code that asks many nodes at once and gives each a timeout.

use std::io::{self, ErrorKind};
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::thread;

use tokio::sync::oneshot;

use super::refusal::Refusal;
use super::resp::{Reply, Request};
use super::{Access, Connection};

/// Limit of a reply. That of INFO has a line of some hundred bytes for each of a thousand nodes.
const REPLY_BYTES_MAX: u64 = 4 << 20;

/// The reply to `request`, on a connection of its own. If the node refuses this client, the error says what to do about it.
///
/// There is no timeout: to drop the future closes the connection.
pub(crate) async fn send_request(address: &str, access: &Access, request: Request) -> io::Result<Reply> {
    let socket = tokio::net::TcpStream::connect(address).await?.into_std()?;
    socket.set_nonblocking(false)?;
    let socket = Arc::new(socket);
    let _closer = Closer(Arc::clone(&socket));
    let (address, access, (sender, receiver)) = (address.to_owned(), access.clone(), oneshot::channel());
    // In tokio's pool of threads, which is bounded, nodes that hang would keep others from being asked.
    thread::Builder::new().spawn(move || sender.send(exchange(socket, &address, &access, &request)).is_ok())?;
    match receiver.await.map_err(|_| io::Error::other("the thread that asked it has panicked"))? {
        Ok(Reply::Error(text)) if let Some(refusal) = Refusal::of_reply(&text) => Err(refusal.into()),
        Ok(reply) => Ok(reply),
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
            Err(io::Error::new(error.kind(), "closed before the answer"))
        }
        Err(error) => Err(Refusal::explain(error)),
    }
}

fn exchange(socket: Arc<TcpStream>, address: &str, access: &Access, request: &Request) -> io::Result<Reply> {
    let mut connection = Connection::over(socket, address, access.tls.as_ref())?;
    connection.reply_bytes_max = REPLY_BYTES_MAX;
    let login = connection.log_in(access)?;
    connection.first_call(login, request)
}

/// Shuts a socket down when it is dropped, which wakes the thread that waits for it.
struct Closer(Arc<TcpStream>);

impl Drop for Closer {
    fn drop(&mut self) {
        // This fails only if the connection has ended already.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

#[cfg(test)]
mod tests {
    use ringkv_base::config::Secret;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// The outcome of a PING with a password, at a server that sends these bytes and nothing more.
    async fn ping_with_password(replies: Vec<u8>) -> Result<Reply, String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await?;
            stream.write_all(&replies).await?;
            stream.shutdown().await?;
            stream.read_to_end(&mut Vec::new()).await
        });
        let access = Access { password: Some(Secret::new("secret".to_owned())), ..Access::default() };
        send_request(&address, &access, Request::new(&[b"PING"])).await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn an_error_of_auth_counts_only_if_the_server_does_not_serve() {
        let (pong, error) = (Reply::Simple("PONG".to_owned()), |text: &str| Reply::Error(text.to_owned()));
        for (replies, expected) in [
            ("+OK\r\n+PONG\r\n", pong.clone()),
            ("-ERR no password is set\r\n+PONG\r\n", pong),
            ("-ERR invalid password\r\n-NOAUTH log in\r\n", error("ERR invalid password")),
            ("-ERR too many clients\r\n", error("ERR too many clients")),
        ] {
            assert_eq!(ping_with_password(replies.into()).await, Ok(expected));
        }
    }

    #[tokio::test]
    async fn refusals_and_endless_replies_are_explained() {
        let endless = [b"+OK\r\n$99999999\r\n".as_slice(), &vec![b'x'; 5 << 20]].concat();
        for (replies, expected) in [
            (b"-WRONGPASS no\r\n".to_vec(), "WRONGPASS no; check --user"),
            (b"\x15\x03\x03\x00\x02\x02\x32".to_vec(), "the port expects TLS; add --tls"),
            (endless, "the reply is longer than 4194304 bytes"),
        ] {
            let error = ping_with_password(replies).await.unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }

    #[tokio::test]
    async fn a_request_that_is_given_up_closes_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, access) = (listener.local_addr().unwrap().to_string(), Access::default());
        let asked = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.read_u8().await.unwrap();
            stream
        };
        let mut stream = tokio::select! {
            reply = send_request(&address, &access, Request::new(&[b"PING"])) => panic!("nobody has sent {reply:?}"),
            stream = asked => stream,
        };
        let mut rest = String::new();
        stream.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "1\r\n$4\r\nPING\r\n");
    }
}
