"""Reads Parquet files with the readers of this environment. Each line of the input is a request, and gets a line of JSON."""

import importlib.util
import json
import sys

import datafusion
import polars
from pyarrow import parquet


def with_polars(path, above):
    frame = polars.scan_parquet(path)
    return (frame if above is None else frame.filter(polars.col("x") > above)).collect()["id"].to_list()


def with_datafusion(path, above):
    frame = datafusion.SessionContext().read_parquet(path)
    return (frame if above is None else frame.filter(datafusion.col("x") > datafusion.lit(above))).to_arrow_table()["id"].to_pylist()


def with_pyarrow(path, above):
    return parquet.read_table(path, filters=None if above is None else [("x", ">", above)])["id"].to_pylist()


def with_duckdb(path, above):
    import duckdb

    rows = duckdb.read_parquet(path if path.endswith(".parquet") else f"{path}/**/*.parquet")
    return (rows if above is None else rows.filter(f"x > {above}")).arrow()["id"].to_pylist()


READERS = {"polars": with_polars, "datafusion": with_datafusion, "pyarrow": with_pyarrow, "duckdb": with_duckdb}

for line in sys.stdin:
    request, found = json.loads(line), {}
    for name, read in READERS.items():
        if importlib.util.find_spec(name) and request["only"] in (None, name):
            try:
                found[name] = sorted(read(request["path"], request["above"]))
            # A panic of Polars is no Exception.
            except BaseException as error:
                found[name] = str(error)
    print(json.dumps(found), flush=True)
