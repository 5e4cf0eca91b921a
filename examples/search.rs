//! A catalogue that is searched by words, by price and by the nearest vector, while products are added to it.
//!
//! Run `scripts/start_cluster.sh`, then `cargo run --example search`, and kill any node meanwhile.
//!
//! A search shows every product that was added before it began, so the example never has to wait for the index.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the example says what it does")]

pub(crate) mod client;

use std::thread;
use std::time::Duration;

use redis::{RedisResult, Value};

use client::Client;

const SCHEMA: &str = "name TEXT price NUMERIC color VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC L2";

/// Red, green and blue. An application would have the embedding of a text or of a picture here.
pub(crate) type Color = [f32; 3];

/// Creates the index, unless it exists.
pub(crate) fn create(client: &mut Client) -> RedisResult<()> {
    let mut command = redis::cmd("FT.CREATE");
    command.arg("products").arg(&["PREFIX", "1", "product:", "SCHEMA"]).arg(SCHEMA.split(' ').collect::<Vec<_>>());
    match client.retry(|redis| command.exec(redis)) {
        Err(error) if error.code() == Some("Index") && error.detail() == Some("already exists") => Ok(()),
        result => result,
    }
}

/// Adds or replaces a product.
pub(crate) fn add(client: &mut Client, id: u16, name: &str, price: u16, color: Color) -> RedisResult<()> {
    let mut command = redis::cmd("HSET");
    command.arg(format!("product:{id}")).arg(("name", name)).arg(("price", price)).arg(("color", bytes_of(color)));
    client.retry(|redis| command.exec(redis))
}

/// The keys of the three products with this word and up to this price whose colors are nearest.
pub(crate) fn find(client: &mut Client, word: &str, price_max: u16, color: Color) -> RedisResult<Vec<String>> {
    let mut command = redis::cmd("FT.SEARCH");
    command.arg("products").arg("(@name:$word @price:[0 $price])=>[KNN 3 @color $color AS distance]");
    // Parameters are data, so nothing that a user types can change the query.
    command.arg(("PARAMS", 6)).arg(("word", word)).arg(("price", price_max)).arg(("color", bytes_of(color)));
    command.arg(&["SORTBY", "distance", "NOCONTENT", "DIALECT", "2"]);
    let reply: Vec<Value> = client.retry(|redis| command.query(redis))?;
    // The reply begins with the number of matches.
    reply.into_iter().skip(1).map(|key| Ok(redis::from_redis_value(key)?)).collect()
}

fn bytes_of(color: Color) -> Vec<u8> {
    color.into_iter().flat_map(f32::to_le_bytes).collect()
}

fn main() -> RedisResult<()> {
    let mut client = Client::new(&client::sentinels())?;
    create(&mut client)?;
    for id in 0..100 {
        let color = [f32::from(id) / 100.0, 0.2, 0.2];
        add(&mut client, id, "Running shoes", 20 + id, color)?;
        println!("added product:{id}; the nearest are {:?}", find(&mut client, "shoe", 200, color)?);
        thread::sleep(Duration::from_millis(200));
    }
    Ok(())
}
