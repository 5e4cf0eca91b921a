//! Asks all nodes for their INFO at once, so that nodes that hang cost one timeout together.

use std::collections::HashMap;
use std::time::Duration;

use ringkv_base::config::NODES_MAX;
use ringkv_base::health::Survey;
use ringkv_base::health::loading::is_loading;
use ringkv_base::health::node_report::{NodeReport, sanitize};
use ringkv_base::util::sort;
use tokio::task::JoinSet;

use crate::connection::{Access, Refusal, Reply, Request, send_request};

const INFO: &[&[u8]] = &[b"INFO", b"ring", b"convergence", b"persistence", b"memory", b"server", b"settings"];

/// Why there is no report of an address.
#[derive(PartialEq, Eq, Debug)]
enum NoReport {
    /// No node answers there.
    Silent(String),
    /// The node refuses this client for good.
    Refused(String),
    /// The node may be alive: it replies with another error, or this program has failed.
    Busy(String),
    /// The node is loading its directory.
    Loading(String),
}

/// Asks `seeds`, and then all nodes that these know.
pub(crate) async fn survey(seeds: &[String], access: &Access, timeout: Duration) -> Survey {
    let ask = |address| report_of(address, access.clone(), timeout);
    let mut survey = Survey::default();
    query(&mut survey, seeds.to_vec(), ask).await;
    let others = discovered(&survey);
    query(&mut survey, others, ask).await;
    survey
}

/// Asks one node alone. The error says why there is no report.
pub(crate) async fn report_at(address: String, access: Access, timeout: Duration) -> Result<NodeReport, String> {
    report_of(address, access, timeout).await.map_err(NoReport::into_reason)
}

/// The same for one section of its INFO.
pub(crate) async fn info_at(
    address: &str,
    access: &Access,
    section: &str,
    timeout: Duration,
) -> Result<String, String> {
    info(address, access, &[b"INFO", section.as_bytes()], timeout).await.map_err(NoReport::into_reason)
}

impl NoReport {
    fn into_reason(self) -> String {
        let (Self::Silent(reason) | Self::Refused(reason) | Self::Busy(reason) | Self::Loading(reason)) = self;
        reason
    }
}

/// Addresses of nodes that only others know: at most [`NODES_MAX`], as no cluster has more.
fn discovered(survey: &Survey) -> Vec<String> {
    let mut known: Vec<&String> =
        survey.reports.values().flat_map(|report| report.peers.values()).map(|peer| &peer.address).collect();
    sort::ascending(&mut known);
    known.dedup();
    let heard: Vec<&str> = survey.reports.values().map(|report| report.id.as_str()).collect();
    // A node may be reached by another address than the one that the others use.
    let by_id = |address: &&String| {
        let views = survey.reports.values().flat_map(|report| &report.peers);
        !views.into_iter().any(|(id, peer)| peer.address == **address && heard.contains(&id.as_str()))
    };
    let unasked = known.into_iter().filter(|address| !survey.errors.contains_key(*address)).filter(by_id);
    unasked.take(NODES_MAX).cloned().collect()
}

/// Notes a report or an error for each address.
async fn query<Answer>(survey: &mut Survey, addresses: Vec<String>, ask: impl Fn(String) -> Answer)
where
    Answer: Future<Output = Result<NodeReport, NoReport>> + Send + 'static,
{
    let mut tasks = JoinSet::new();
    let asked: HashMap<_, _> =
        addresses.into_iter().map(|address| (tasks.spawn(ask(address.clone())).id(), address)).collect();
    while let Some(joined) = tasks.join_next_with_id().await {
        let (task, answer) = joined.unwrap_or_else(|error| {
            (error.id(), Err(NoReport::Busy(format!("this program failed while it asked: {error}"))))
        });
        match answer {
            // A node that was asked at two addresses counts once.
            Ok(report) if survey.reports.values().any(|known| known.id == report.id) => {}
            Ok(report) => drop(survey.reports.insert(asked[&task].clone(), report)),
            Err(reason) => note(survey, asked[&task].clone(), reason),
        }
    }
}

fn note(survey: &mut Survey, address: String, why: NoReport) {
    match &why {
        NoReport::Silent(_) => {}
        NoReport::Loading(_) => drop(survey.loading.insert(address.clone())),
        NoReport::Refused(_) => drop(survey.refused.insert(address.clone())),
        NoReport::Busy(_) => drop(survey.busy.insert(address.clone())),
    }
    survey.errors.insert(address, why.into_reason());
}

async fn report_of(address: String, access: Access, timeout: Duration) -> Result<NodeReport, NoReport> {
    let text = info(&address, &access, INFO, timeout).await?;
    let report = NodeReport::parse(&text).map_err(NoReport::Silent)?;
    Ok(if access.tls.is_some() { report.with_tls_addresses() } else { report })
}

/// The INFO of the node at `address`.
async fn info(address: &str, access: &Access, words: &[&[u8]], timeout: Duration) -> Result<String, NoReport> {
    let reply = tokio::time::timeout(timeout, send_request(address, access, Request::new(words))).await;
    if reply.is_err() && is_loading(address).await {
        return Err(NoReport::Loading("it is loading its data".to_owned()));
    }
    match reply.map_err(|_| NoReport::Silent(format!("no answer within {} ms", timeout.as_millis())))? {
        Ok(Reply::Bulk(text)) => Ok(String::from_utf8_lossy(&text).into_owned()),
        Ok(Reply::Error(text)) => Err(NoReport::Busy(sanitize(&text))),
        Ok(Reply::Simple(_) | Reply::Integer(_) | Reply::Spooled(_) | Reply::Null | Reply::Array(_)) => {
            Err(NoReport::Silent("something else than INFO's text came back".to_owned()))
        }
        Err(error) if Refusal::is_cause_of(&error) => Err(NoReport::Refused(error.to_string())),
        Err(error) => Err(NoReport::Silent(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// A server that replies to each connection with these bytes.
    async fn server(reply: &'static [u8]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let expected = Request::new(INFO).bytes;
                let mut request = vec![0; expected.len()];
                stream.read_exact(&mut request).await.unwrap();
                assert_eq!(request, expected);
                stream.write_all(reply).await.unwrap();
            }
        });
        address
    }

    #[tokio::test]
    async fn a_refusal_that_comes_in_place_of_the_reply_to_auth_is_told() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            stream.write_all(b"-ERR max number of clients reached\r\n").await.unwrap();
            stream.read_buf(&mut BytesMut::new()).await.unwrap();
        });
        let access =
            Access { password: Some(ringkv_base::config::Secret::new("secret".to_owned())), ..Access::default() };
        assert_eq!(
            info(&address, &access, INFO, Duration::from_secs(10)).await,
            Err(NoReport::Busy("ERR max number of clients reached".to_owned()))
        );
    }

    #[tokio::test]
    async fn servers_that_are_no_nodes_are_reported_with_the_reason() {
        for (reply, reason) in [
            (b"-NOAUTH Authentication required.\r\n".as_slice(), "NOAUTH Authentication required; give the password"),
            (b":1\r\n", "something else than INFO's text came back"),
            (b"$5\r\nhello\r\n", "no node of ringkv answers there"),
            (b"$x\r\n", "is not in the Redis protocol"),
            (b"$5\r\nhel", "closed before the answer"),
        ] {
            let address = server(reply).await;
            let survey = survey(std::slice::from_ref(&address), &Access::default(), Duration::from_secs(10)).await;
            assert!(survey.errors[&address].contains(reason), "{survey:?}");
            assert!(survey.reports.is_empty());
        }
    }

    #[tokio::test]
    async fn a_node_that_is_asked_at_two_addresses_counts_once() {
        let reply = b"$9\r\nnode_id:a\r\n".as_slice();
        let addresses = [server(reply).await, server(reply).await];
        let survey = survey(&addresses, &Access::default(), Duration::from_secs(10)).await;
        assert_eq!((survey.reports.len(), survey.errors.len()), (1, 0));
    }

    #[tokio::test]
    async fn a_task_that_panics_is_an_error_of_its_node() {
        let ask = |address: String| async move {
            assert!(address != "b:1", "a mistake");
            Ok(NodeReport::parse("node_id:a").unwrap())
        };
        let mut survey = Survey::default();
        query(&mut survey, vec!["a:1".to_owned(), "b:1".to_owned()], ask).await;
        assert!(survey.reports.contains_key("a:1"));
        assert!(survey.errors["b:1"].contains("a mistake"), "{survey:?}");
        // `--wait stoppable` must not take the node for dead.
        assert!(survey.busy.contains("b:1"));
    }

    #[tokio::test]
    async fn nodes_that_hang_cost_one_timeout_together() {
        let listeners =
            [TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap()];
        let addresses = listeners.each_ref().map(|listener| listener.local_addr().unwrap().to_string());
        let begun = tokio::time::Instant::now();
        let survey = survey(&addresses, &Access::default(), Duration::from_millis(100)).await;
        assert!(begun.elapsed() >= Duration::from_millis(100));
        assert_eq!(survey.errors[&addresses[1]], "no answer within 100 ms");
        assert_eq!(survey.errors.len(), 2);
    }
}
