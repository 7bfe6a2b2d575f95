"""Finds the metrics and labels in PromQL, and the queries in dashboards."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from commands import Json

STRING = r'"(?:[^"\\]|\\.)*"'
GROUPING = r"\b(?:by|without|on|ignoring|group_left|group_right)\s*\(([^)]*)\)"
SELECTOR = rf"(?<![\w.$])([a-zA-Z_]\w*)\b(?!\s*\()(\{{(?:{STRING}|[^}}])*\}})?"
KEYWORDS = {"and", "or", "unless", "bool", "offset"}


@dataclass(frozen=True)
class Selector:
    metric: str
    # With its braces, or empty.
    matchers: str

    @property
    def labels(self) -> set[str]:
        return set(re.findall(r"\w+", re.sub(STRING, "", self.matchers)))

    def __str__(self) -> str:
        return self.metric + self.matchers


def selectors(query: str) -> list[Selector]:
    # An aggregation without its grouping looks like a function.
    plain = re.sub(GROUPING, "", re.sub(r"\b(and|or|unless)\b", "+", query))
    found = re.finditer(rf"{STRING}|\[[^\]]*\]|{SELECTOR}", plain)
    return [Selector(match[1], match[2] or "") for match in found if match[1] and match[1] not in KEYWORDS]


def grouping_labels(query: str) -> set[str]:
    return {label for labels in re.findall(GROUPING, query) for label in re.findall(r"\w+", labels)}


def created_labels(query: str) -> set[str]:
    """Returns the targets of `label_replace`."""
    return set(re.findall(r'"(\w+)", (?:"\$1"|"[^"]+", "", "")', query))


def unknown_names(query: str, known: Mapping[str, set[str]]) -> list[str]:
    """Returns the metrics and labels of a query that `known` lacks. A grouping needs each label in one of the metrics."""
    found = selectors(query)
    assert found, f"no metric in {query}"
    unknown = [selector.metric for selector in found if selector.metric not in known]
    unknown += [f"{it.metric}{{{label}}}" for it in found if it.metric in known for label in it.labels - known[it.metric]]
    available = created_labels(query).union(*(known.get(selector.metric, set()) for selector in found))
    return unknown + sorted(grouping_labels(query) - available)


def with_variables(query: str, variables: Mapping[str, str]) -> str:
    return re.sub(r"\$([a-z_]+)", lambda match: variables[match[1]], query)


def targets(dashboard: Json) -> Iterator[tuple[Json, Json]]:
    """Returns each query with its panel."""
    return ((panel, target) for panel in dashboard["panels"] for target in panel.get("targets", []))
