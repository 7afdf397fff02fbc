"""The reader of traces, run by real k6: it gives the right numbers, or names the cause."""

import json
import subprocess
from pathlib import Path

import pytest

READER = Path(__file__).resolve().parents[1] / "k6/lib/trace.js"
SCRIPT = f"""
import {{ readTrace }} from '{READER}';
const rows = await readTrace(__ENV.TRACE, () => open(__ENV.TRACE));
export default function () {{}}
export const handleSummary = () => ({{ stdout: JSON.stringify(rows.map(Object.values)) }});
"""
PLAIN = "second,input,output\n0.25,1200,301\n1.5,14000,302\n"
SEMICOLONS = "second;input;output\n0,25;1200;301\n1,5;14000;302\n"
ROWS = [[0, 1200, 301, 0], [1.25, 14000, 302, 0]]


@pytest.fixture
def read(tmp_path):
    def run(content):
        trace = tmp_path / "trace.csv"
        if content is not None:
            is_text = isinstance(content, str)
            trace.write_bytes(content.encode() if is_text else content)
        script = tmp_path / "read.js"
        script.write_text(SCRIPT)
        command = ["k6", "run", "--quiet", "--no-usage-report", "--address="]
        command += ["--log-format=raw", f"--env=TRACE={trace}", script]
        return subprocess.run(
            command, check=False, capture_output=True, text=True, timeout=60
        )

    return run


SAVED = {
    "plain": PLAIN,
    "decimal commas": SEMICOLONS,
    "tabs": SEMICOLONS.replace(";", "\t"),
    "Windows": "\ufeff" + SEMICOLONS.replace("\n", "\r\n"),
    "PowerShell": '\ufeff"second","input","output"\r\n"0.25","1200","301"\r\n"1.5","14000","302"',
    "quoted thousands": 'second,input,output\n0.25,"1,200",301\n1.5,"14,000",302\n',
    "quoted decimal commas": 'second,input,output\n"0,25",1.200,301\n"1,5",14.000,302\n',
    "points as thousands": "second;input;output\n0,25;1.200;301\n1,5;14.000;302\n",
    "spaces as thousands": "second;input;output\n0,25;1\u202f200;301\n1,5;14\u00a0000;302\n",
    "apostrophes": "second;input;output\n0.25;1'200;301\n1.5;14\u2019000;302\n",
    "exponents": "second;input;output\n2,5E-01;1,2E+03;301\n1,5;14000;302\n",
    "milliseconds": "second,input,output\n1.000,1200,301\n2.250,14000,302\n",
    "empty cells": "\n;;;\nsecond;input;output;\n0,25;1200;301;\n;;;\n1,5;14000;302;\n",
    "lines of spaces": PLAIN.replace("\n", "\n\n  \n"),
    "notes": 'a, b;second;input;output\n"x; ""y""\nz";0,25;1200;301\n1.5;1,5;14000;302\n',
    "Windows-1252": "second,input,output,é\n0.25,1200,301,é\n1.5,14000,302,\n".encode(
        "cp1252"
    ),
}


@pytest.mark.parametrize("form", SAVED)
def test_a_trace_gives_the_same_rows_however_it_was_saved(read, form):
    done = read(SAVED[form])
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == ROWS


REFUSED = [
    (None, "no such file"),
    ("", "lacks the columns second, input, output"),
    (PLAIN.encode("utf-16"), "UTF-16"),
    (PLAIN.encode("utf-16-be"), "UTF-16"),
    (PLAIN.replace("\n", "\r"), "CR alone"),
    ("Traffic\n" + PLAIN, "first line must name the columns"),
    (PLAIN + "2,1,200,301\n", "line 4: wrong number of fields"),
    (PLAIN + '2,"1200,301\n', "line 4"),
    (PLAIN + '"2,5",1200,301\n', 'decimal comma in line 4 ("2,5")'),
    (PLAIN + "2,0x10,301\n", "line 4: input must be a number"),
    (PLAIN + "2,1 2,301\n", "line 4: input must be a number"),
    (PLAIN + "-2,1,301\n", "line 4: second must be a number"),
    (PLAIN + ",15200,603\n", "line 4: second must be a number"),
    ('second,input,output,note\n1,1,1,"a\nb"\n\n2,x,1,\n', "line 5: input"),
    ('second,input,output\n1,"1,200",301\n', 'input "1,200" may be 1200 or 1.2'),
    ("second,input,output\n1,1.200,301\n", 'input "1.200" may be 1.2 or 1200'),
    ("second;input;output\n1.200;10;301\n", 'second "1.200" may be 1.2 or 1200'),
    ("second,input,output,Input\n1,2,3,4\n", "the column input twice"),
]


@pytest.mark.parametrize(("content", "cause"), REFUSED, ids=[it for _, it in REFUSED])
def test_an_unclear_trace_is_refused_with_its_cause(read, content, cause):
    done = read(content)
    assert done.returncode != 0
    assert "TRACE" in done.stderr and cause in done.stderr
