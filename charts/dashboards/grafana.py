"""Builds Grafana's JSON for dashboards and their panels. It uses only panels that Grafana 10 includes."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]
# PromQL, by the name of its series or column.
Queries = Mapping[str, str]
# The color of values from each number on.
Colors = Mapping[float, str]

GRID_COLUMNS = 24
# The texts of panels without data. They state nothing about a store, because a failed scrape has the same result.
UNKNOWN, NO_ROWS = "Unknown", "None reported"
DATA_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
LEGEND = {"showLegend": True, "displayMode": "list", "placement": "bottom", "calcs": []}


@dataclass
class Column:
    """A column of a table with the result of one query."""

    title: str
    query: str
    field: Json


def field(unit: str = "short", colors: Colors | None = None, base: str = "text", **more: object) -> Json:
    """Returns the format of values. `base` is the color below the first number of `colors`."""
    steps = [{"color": base, "value": None}, *({"color": color, "value": value} for value, color in (colors or {}).items())]
    return {"unit": unit, "color": {"mode": "thresholds"}, "thresholds": {"mode": "absolute", "steps": steps}, **more}


def states(*names: tuple[str, str]) -> Json:
    """Returns a format that shows the values 0, 1, … as these texts and colors."""
    return with_texts(field(color={"mode": "fixed", "fixedColor": "text"}), dict(enumerate(names)))


def with_texts(shown: Json, texts: Mapping[int, tuple[str, str]]) -> Json:
    """Returns a format that replaces these values with a text and a color."""
    options = {str(value): {"text": text, "color": color, "index": index} for index, (value, (text, color)) in enumerate(texts.items())}
    return {**shown, "mappings": [{"type": "value", "options": options}]}


def _panel(kind: str, title: str, description: str, queries: Queries, defaults: Json, options: Json, **target: object) -> Json:
    targets = [
        {"refId": chr(ord("A") + index), "datasource": DATA_SOURCE, "expr": query, "legendFormat": legend, **target}
        for index, (legend, query) in enumerate(queries.items())
    ]
    return {
        "type": kind,
        "title": title,
        "description": description,
        "datasource": DATA_SOURCE,
        "targets": targets,
        "fieldConfig": {"defaults": {"noValue": UNKNOWN, **defaults}, "overrides": []},
        "options": options,
    }


def stat(title: str, description: str, query: str, shown: Json) -> Json:
    """Returns a panel with one current value."""
    options = {
        "reduceOptions": {"calcs": ["lastNotNull"], "fields": "", "values": False},
        "colorMode": "value",
        "graphMode": "none",
        "textMode": "value",
        "justifyMode": "auto",
        "orientation": "auto",
        "wideLayout": True,
        "showPercentChange": False,
        "percentChangeColorMode": "standard",
    }
    # Otherwise a missing value has the base color of the format, which is often green or red.
    missing = {"type": "special", "options": {"match": "null", "result": {"text": UNKNOWN, "color": "text", "index": 100}}}
    shown = {**shown, "mappings": [*shown.get("mappings", []), missing]}
    return _panel("stat", title, description, {title: query}, shown, options, instant=True, range=False)


def chart(title: str, description: str, queries: Queries, unit: str = "short", stacked: bool = False) -> Json:
    """Returns a line chart. A chart of shares goes up to 100 %, and has a line at 80 %."""
    custom: Json = {"fillOpacity": 30 if stacked else 0, "showPoints": "never", "stacking": {"mode": "normal" if stacked else "none"}}
    defaults: Json = {"unit": unit, "min": 0, "color": {"mode": "palette-classic"}, "custom": custom}
    if unit == "percentunit":
        custom |= {"axisSoftMax": 1, "thresholdsStyle": {"mode": "dashed"}}
        defaults["thresholds"] = field(colors={0.8: "orange"}, base="transparent")["thresholds"]
    options = {"legend": LEGEND, "tooltip": {"mode": "multi", "sort": "desc"}}
    return _panel("timeseries", title, description, queries, defaults, options, range=True)


def timeline(title: str, description: str, queries: Queries, shown: Json) -> Json:
    """Returns a panel with one bar of states for each series."""
    legend, tooltip = {**LEGEND, "showLegend": False}, {"mode": "single", "sort": "none"}
    options = {"mergeValues": True, "showValue": "never", "rowHeight": 0.8, "legend": legend, "tooltip": tooltip}
    return _panel("state-timeline", title, description, queries, shown, options, range=True)


def table(
    title: str,
    description: str,
    labels: Mapping[str, str],
    columns: Sequence[Column],
    links: Mapping[str, str] | None = None,
) -> Json:
    """Returns a table of current values. `labels` has the titles of the first columns, and `links` the URLs of some of them."""
    queries = {column.title: column.query for column in columns}
    panel = _panel(
        "table",
        title,
        description,
        queries,
        {"noValue": NO_ROWS},
        {"showHeader": True, "frameIndex": 0},
        instant=True,
        range=False,
        format="table",
    )
    # Grafana adds the id of the query to the name of a value only if the panel has several.
    values = [f"Value #{target['refId']}" for target in panel["targets"]] if len(columns) > 1 else ["Value"]
    titles = {**labels, **dict(zip(values, queries, strict=True))}
    order = {name: index for index, name in enumerate(titles)}
    panel["transformations"] = [
        {"id": "merge", "options": {}},
        {"id": "organize", "options": {"excludeByName": {"Time": True}, "indexByName": order, "renameByName": titles}},
    ]
    formats = {column.title: {**column.field, "noValue": "-", "custom.cellOptions": {"type": "color-text"}} for column in columns}
    formats |= {name: {"noValue": "-"} for name in labels.values()}
    for name, url in (links or {}).items():
        formats[name]["links"] = [{"title": "Open its dashboard", "url": url}]
    panel["fieldConfig"]["overrides"] = [
        {"matcher": {"id": "byName", "options": name}, "properties": [{"id": key, "value": value} for key, value in shown.items()]}
        for name, shown in formats.items()
    ]
    return panel


def text(title: str, markdown: str) -> Json:
    return {"type": "text", "title": title, "options": {"mode": "markdown", "content": markdown}}


def variable(name: str, label: str, selector: str) -> Json:
    """Returns a menu with the values of the label `name` in these series."""
    query = f"label_values({selector}, {name})"
    return {"type": "query", "name": name, "label": label, "datasource": DATA_SOURCE, "query": query, "refresh": 2, "sort": 1}


class Dashboard:
    """Places panels from top to bottom."""

    def __init__(self, uid: str, title: str, description: str, variables: Sequence[Json]) -> None:
        self._panels: list[Json] = []
        self._top = 0
        source = {"type": "datasource", "name": "datasource", "label": "Data source", "query": "prometheus"}
        others = {"type": "dashboards", "title": "Annulus", "tags": ["annulus"], "keepTime": True}
        self.json: Json = {
            "uid": uid,
            "title": title,
            "description": description,
            "tags": ["annulus"],
            "schemaVersion": 38,
            "editable": False,
            "graphTooltip": 1,
            "refresh": "30s",
            "time": {"from": "now-1h", "to": "now"},
            "annotations": {"list": []},
            "links": [{**others, "asDropdown": False, "includeVars": False, "targetBlank": False, "icon": "dashboard", "tooltip": ""}],
            "templating": {"list": [source, *variables]},
            "panels": self._panels,
        }

    def heading(self, title: str) -> None:
        self.line({"type": "row", "title": title, "collapsed": False, "panels": []}, height=1)

    def line(self, *panels: Json, height: int = 8) -> None:
        """Adds panels of equal width."""
        width, rest = divmod(GRID_COLUMNS, len(panels))
        assert rest == 0, f"{len(panels)} panels do not fill {GRID_COLUMNS} columns"
        for index, panel in enumerate(panels):
            position = {"x": index * width, "y": self._top, "w": width, "h": height}
            self._panels.append({"id": len(self._panels) + 1, "gridPos": position, **panel})
        self._top += height
