"""JSON and Search with whichever redis-py is installed, for scripts/clients.sh. It writes at one port, and reads at the other."""

import importlib
import struct
import sys
import warnings
from typing import Any


def module(name: str) -> Any:  # noqa: ANN401
    return importlib.import_module(name)


redis = module("redis")
IS_OLD = redis.VERSION[0] < 6
fields, queries, aggregation, reducers, definitions = (
    module(f"redis.commands.search.{name}")
    for name in ("field", "query", "aggregation", "reducers", "indexDefinition" if IS_OLD else "index_definition")
)
VECTOR = {"q": struct.pack("<2e", 2, 0)}


def expect(what: str, expected: object, got: object) -> None:
    if got != expected:
        sys.exit(f"FAILED with redis-py {redis.__version__}: {what}: expected {expected!r}, got {got!r}")


def main() -> None:
    writer, reader = (redis.Redis("127.0.0.1", int(port), decode_responses=True, socket_timeout=30) for port in sys.argv[1:])
    schema = [
        fields.TextField("$.name", as_name="name"),
        fields.TagField("$.tags[*]", as_name="tags"),
        fields.NumericField("$.price", as_name="price", sortable=True),
        fields.GeoField("$.place", as_name="place"),
        fields.VectorField("$.v", "HNSW", {"TYPE": "FLOAT16", "DIM": 2, "DISTANCE_METRIC": "L2"}, as_name="v"),
    ]
    definition = definitions.IndexDefinition(prefix=["goods:"], index_type=definitions.IndexType.JSON)
    writer.ft("goods").create_index(schema, definition=definition)
    for number, name in enumerate(["red shoes", "red old shoe", "blue hat"]):
        document = {"name": name, "tags": name.split()[:1], "price": 9 + number, "place": f"{number},0", "v": [number, 0]}
        writer.json().set(f"goods:{number}", "$", document)
    expect("JSON.NUMINCRBY", [100], writer.json().numincrby("goods:2", "$.price", 89))
    expect("JSON.GET", ["blue hat"], reader.json().get("goods:2", "$.name"))

    index, query = reader.ft("goods"), queries.Query

    def found(wanted: object) -> list[int]:
        return [int(document.id.removeprefix("goods:")) for document in index.search(wanted, VECTOR).docs]

    expect("SORTBY", [2, 1, 0], found(query("*").sort_by("price", asc=False)))
    expect("FT.INFO", 3, int(index.info()["num_docs"]))
    expect("SLOP", [0], found(query("red shoe").slop(0).in_order().scorer("TFIDF")))
    expect("FILTER", [1], found(query("red").add_filter(queries.NumericFilter("price", 9, 50, minExclusive=True))))
    expect("GEOFILTER", [2], found(query("*").add_filter(queries.GeoFilter("place", 2, 0, 50))))
    expect("KNN", [2, 1], found(query("*=>[KNN 2 @v $q]").dialect(2)))
    expect("HIGHLIGHT", "blue <b>hat</b>", index.search(query("hats").return_field("name").highlight()).docs[0].name)
    expect("FT.TAGVALS", ["blue", "red"], sorted(index.tagvals("tags")))
    sums = aggregation.AggregateRequest("*").group_by("@tags", reducers.sum("@price").alias("sum"))
    page = index.aggregate(sums.cursor(1))
    rows = page.rows + writer.ft("goods").aggregate(page.cursor).rows
    expect("a cursor", [["tags", "red", "sum", "19"], ["tags", "blue", "sum", "100"]], rows)
    if not IS_OLD:
        warnings.filterwarnings("ignore", ".*experimental")
        hybrid = module("redis.commands.search.hybrid_query")
        both = hybrid.HybridQuery(hybrid.HybridSearchQuery("old"), hybrid.HybridVsimQuery("@v", "$q"))
        rows = index.hybrid_search(both, params_substitution=VECTOR).results
        expect("FT.HYBRID", [b"goods:1", b"goods:2", b"goods:0"], [row["__key"] for row in rows])
    index.dropindex()
    expect("the documents of a dropped index", 3, writer.delete("goods:0", "goods:1", "goods:2"))
    print(f"JSON and Search with redis-py {redis.__version__}: passed")


if __name__ == "__main__":
    main()
