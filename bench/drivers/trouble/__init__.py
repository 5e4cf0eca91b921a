"""The trials of scripts/trouble_bench.sh."""
