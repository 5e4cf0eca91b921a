// JSON and Search with node-redis 4 and with the newest, for scripts/clients.sh. It writes at one port, and reads at the other.

import { deepEqual } from "node:assert/strict";
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
const SCHEMA = {
  "$.name": { type: "TEXT", AS: "name" },
  "$.tags[*]": { type: "TAG", AS: "tags" },
  "$.price": { type: "NUMERIC", AS: "price", SORTABLE: true },
  "$.v": { type: "VECTOR", AS: "v", ALGORITHM: "HNSW", TYPE: "FLOAT32", DIM: 2, DISTANCE_METRIC: "L2" },
};
const PARAMS = { q: Buffer.from(new Float32Array([2, 0]).buffer) };

for (const library of ["redis-4", "redis"]) {
  const connect = (port) => require(library).createClient({ url: `redis://127.0.0.1:${port}` }).connect();
  const [writer, reader] = await Promise.all(process.argv.slice(2).map(connect));
  await writer.ft.create("wares", SCHEMA, { ON: "JSON", PREFIX: "wares:" });
  for (const [number, name] of ["red shoes", "red old shoe", "blue hat"].entries()) {
    await writer.json.set(`wares:${number}`, "$", { name, tags: name.split(" ", 1), price: 9 + number, v: [number, 0] });
  }
  deepEqual(await writer.json.numIncrBy("wares:2", "$.price", 89), [100]);
  deepEqual(await reader.json.get("wares:2", { path: "$.name" }), ["blue hat"]);

  const names = async (query, options) => (await reader.ft.search("wares", query, options)).documents.map(({ value }) => value.name);
  deepEqual(await names("@tags:{red}", { SORTBY: { BY: "price", DIRECTION: "DESC" } }), ["red old shoe", "red shoes"]);
  deepEqual(await names("shoe red", { SLOP: 1, INORDER: true }), []);
  deepEqual(await names("*=>[KNN 1 @v $q]", { PARAMS, DIALECT: 2, RETURN: ["name"] }), ["blue hat"]);
  deepEqual(await names("hats", { RETURN: ["name"], HIGHLIGHT: true }), ["blue <b>hat</b>"]);
  const info = await reader.ft.info("wares");
  deepEqual(Number(info.numDocs ?? info.num_docs), 3);
  deepEqual([...(await reader.ft.tagVals("wares", "tags"))], ["blue", "red"]);

  const STEPS = [{ type: "GROUPBY", properties: "@tags", REDUCE: { type: "SUM", property: "@price", AS: "sum" } }];
  const first = await reader.ft.aggregateWithCursor("wares", "*", { STEPS, COUNT: 1 });
  const second = await writer.ft.cursorRead("wares", first.cursor);
  deepEqual([...first.results, ...second.results].map(({ sum }) => sum), ["19", "100"]);

  await reader.ft.dropIndex("wares", { DD: true });
  deepEqual(await writer.exists("wares:0"), 0);
  await Promise.all([writer.quit(), reader.quit()]);
  console.log(`JSON and Search with node-redis ${require(`${library}/package.json`).version}: passed`);
}
