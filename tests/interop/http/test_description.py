"""The port behaves as its OpenAPI description says, for requests that Schemathesis derives from it."""

import re
import subprocess

import httpx
import pytest
from marks import full, soak

CHECKS = (
    "not_a_server_error,status_code_conformance,content_type_conformance,"
    "response_headers_conformance,response_schema_conformance"
)


@pytest.mark.parametrize("has_topic, examples", [(True, 5), soak(True, 25), full(True, 1000), full(False, 300)])
def test_schemathesis_finds_no_fault(single, name, tmp_path, has_topic, examples):
    single.create_topic(name, 2)
    single.run("consume", name, "--share", name, "--from-beginning", "--exit-at-end")
    single.produce(name, [{"key": "k", "value": "v", "headers": [{"key": "h", "value": None}]}] * 20)
    # Random names reach only the 404.
    (tmp_path / "schemathesis.toml").write_text(f'[parameters]\ntopic = "{name}"\ngroup = "{name}"\n' * has_topic)
    done = subprocess.run(
        ["schemathesis", "run", f"{single.url}/v1/openapi.json", "--url", single.url, "--checks", CHECKS, "--seed", "1",
         "--max-examples", str(examples), "--phases", "examples,coverage,fuzzing", "--request-timeout", "60",
         "--suppress-health-check", "too_slow", "--no-color"],
        cwd=tmp_path, capture_output=True, text=True, timeout=900,
    )
    assert done.returncode == 0 and re.search(r"Tested: 6\b", done.stdout), done.stdout + done.stderr


def test_the_description_lists_the_parameters_that_each_route_takes(single):
    description = httpx.get(f"{single.url}/v1/openapi.json").json()
    shared = {f"#/components/parameters/{key}": it for key, it in description["components"]["parameters"].items()}
    for path, operations in description["paths"].items():
        for method in operations.keys() - {"parameters"}:
            parameters = [shared.get(it.get("$ref"), it) for it in operations[method]["parameters"]]
            response = httpx.request(method, single.url + path.format(topic="t", group="g"), params={"unknown": 1})
            taken = response.json()["error"]["message"].split("takes ")[1].split(", ")
            assert set(taken) - {"none"} == {it["name"] for it in parameters if it["in"] == "query"}
