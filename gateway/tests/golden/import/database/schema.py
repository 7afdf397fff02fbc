"""Prints the tables of the installed LiteLLM's `schema.prisma` as SQL, with Prisma's types for Postgres.

Prisma itself downloads its engine at the first run, so the tests do not use it. Constraints are left out.
"""

import re
from importlib.metadata import distribution

TYPES = {
    "BigInt": "bigint",
    "Boolean": "boolean",
    "Bytes": "bytea",
    "DateTime": "timestamp(3)",
    "Float": "double precision",
    "Int": "integer",
    "Json": "jsonb",
    "String": "text",
}
DEFAULTS = {"[]": "'{}'", "uuid()": "gen_random_uuid()", "now()": "now()"}


def column(line: str) -> str | None:
    """Returns the definition of a field, unless it is a relation."""
    field = re.match(r"\s*(\w+)\s+(\w+)(\[\])?", line)
    if not field or field[2] not in TYPES:
        return None
    renamed = re.search(r'@map\("(\w+)"\)', line)
    definition = f'"{(renamed or field)[1]}" {TYPES[field[2]]}{field[3] or ""}'
    default = re.search(r'@default\(("[^"]*"|[\w.]+|\[\]|uuid\(\)|now\(\))\)', line)
    if not default:
        return definition
    value = DEFAULTS.get(default[1], default[1].replace('"', "'"))
    return f"{definition} DEFAULT {value}"


def main() -> None:
    schema = distribution("litellm").locate_file("litellm/proxy/schema.prisma")
    for name, body in re.findall(r"(?ms)^model (\w+) \{(.*?)^\}", schema.read_text()):
        columns = filter(None, map(column, body.splitlines()))
        print(f'CREATE TABLE "{name}" ({", ".join(columns)});')


if __name__ == "__main__":
    main()
