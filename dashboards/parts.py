"""What the dashboards are made of: panels as Grafana's JSON has them, with one look for all.

A panel's title names what it shows. Each state has the same colour everywhere.
"""

SOURCE = {"type": "prometheus", "uid": "${datasource}"}
GOOD, WORK, WATCH, BAD, WORST = "green", "blue", "yellow", "orange", "red"
UNKNOWN, HELD, NOTHING = "purple", "semi-dark-purple", "#5A5E66"

# What a state is called, its colour, and the number that stands for it in queries: the worst is the largest.
VERDICTS = {
    "not_configured": (-1, "not configured", NOTHING),
    "healthy": (1, "healthy", GOOD),
    "up": (0, "up", GOOD),
    "single": (2, "single voter", WATCH),
    "forming": (3, "forming", WORK),
    "degraded": (4, "degraded", BAD),
    "unknown": (5, "unknown", UNKNOWN),
    "leaderless_alive": (6, "no leader", WORST),
    "lost": (7, "quorum lost", WORST),
    "down": (8, "down", WORST),
}
PHASES = {
    "pending": (11, "pending", WATCH),
    "confirmed": (12, "confirmed", BAD),
    "repairing": (13, "repairing", WORK),
    "quarantine": (14, "quarantine", HELD),
}


def states(metric, by, label, table, such):
    """A number for the state that holds, of a metric that has a series for each; the worst where there are several."""
    each = [f'({metric}{{{such},{label}="{name}"}} > 0) * 0 + {number}' for name, (number, _, _) in table.items()]
    return f"max by ({by}) (\n  " + "\n  or ".join(each) + "\n)"


def verdict(subject, by, such=""):
    """The verdict on etcd or on the API servers, as a number."""
    words = {"etcd": ("healthy", "single", "forming", "degraded", "unknown", "leaderless_alive", "lost", "not_configured")}
    of = {name: VERDICTS[name] for name in words.get(subject, ("up", "degraded", "unknown", "down"))}
    return states("quorate_cluster_verdict", by, "verdict", of, f'subject="{subject}"{such}')


def named(*tables):
    """Numbers as words with colours."""
    rows = {str(n): {"text": text, "color": colour} for t in tables for n, text, colour in t.values()}
    return [{"type": "value", "options": {key: row | {"index": i} for i, (key, row) in enumerate(rows.items())}}]


def above(*steps):
    """Colours from a value on: `above(GOOD, (1, WORST))`."""
    first, *more = steps
    return {"mode": "absolute", "steps": [{"value": None, "color": first}] + [{"value": v, "color": c} for v, c in more]}


def ask(expr, legend="", now=None):
    """One query over the time that is shown; or only for its end, as `table` or `time_series`."""
    kind = {"instant": True, "range": False, "format": now} if now else {"range": True}
    return {"datasource": SOURCE, "expr": expr, "legendFormat": legend or "__auto", "editorMode": "code"} | kind


def panel(kind, title, about, asks, size, options, custom=None, overrides=(), transformations=(), **defaults):
    """One panel. `about` says what to do with the answer, and why there may be none."""
    width, height = size
    queries = [{"refId": chr(ord("A") + i)} | one for i, one in enumerate(asks)]
    field = {"custom": custom} if custom else {}
    return {
        "type": kind, "title": title, "description": about, "datasource": SOURCE, "targets": queries,
        "gridPos": {"w": width, "h": height, "x": 0, "y": 0}, "options": options,
        "transformations": list(transformations),
        "fieldConfig": {"defaults": field | defaults, "overrides": list(overrides)},
    }


LAST = {"calcs": ["lastNotNull"], "fields": "", "values": False}
LEGEND = {"displayMode": "list", "placement": "bottom", "showLegend": True, "calcs": []}


def stat(title, about, expr, width=6, now=None, **defaults):
    """One figure, its colour behind it."""
    options = {
        "reduceOptions": LAST, "colorMode": "background", "graphMode": "none", "textMode": "value",
        "justifyMode": "center", "orientation": "auto", "wideLayout": True, "showPercentChange": False,
    }
    return panel("stat", title, about, [ask(expr, now=now)], (width, 4), options, **defaults)


def graph(title, about, *asks, width=12, stacked=False, **defaults):
    """Lines over time, or areas on one another."""
    custom = {
        "drawStyle": "line", "lineInterpolation": "stepAfter", "lineWidth": 1, "showPoints": "never",
        "fillOpacity": 60 if stacked else 10, "stacking": {"mode": "normal" if stacked else "none", "group": "A"},
    }
    options = {"legend": LEGEND, "tooltip": {"mode": "multi", "sort": "desc"}}
    return panel("timeseries", title, about, asks, (width, 7), options, custom, min=0, **defaults)


def bars(title, about, expr, legend, width=12, **defaults):
    """One bar for each series, as it is now."""
    options = {
        "reduceOptions": LAST, "displayMode": "basic", "orientation": "horizontal", "valueMode": "color",
        "namePlacement": "left", "showUnfilled": True, "sizing": "auto", "minVizWidth": 8, "minVizHeight": 16,
        "maxVizHeight": 40, "legend": LEGEND | {"showLegend": False},
    }
    return panel("bargauge", title, about, [ask(expr, legend, now="time_series")], (width, 7), options, min=0, **defaults)


def lanes(title, about, *asks, height=7, **defaults):
    """States over time, one lane each."""
    options = {
        "showValue": "auto", "rowHeight": 0.85, "mergeValues": True, "alignValue": "left", "perPage": 20,
        "legend": LEGEND | {"showLegend": False}, "tooltip": {"mode": "single", "sort": "none"},
    }
    return panel("state-timeline", title, about, asks, (24, height), options, {"fillOpacity": 80, "lineWidth": 0}, **defaults)


def table(title, about, expr, columns, width=24, height=7, overrides=(), **defaults):
    """Rows of now. `columns` gives the labels that are shown, and their heads, in order."""
    order = {"id": "organize", "options": {
        "includeByName": {name: True for name in columns}, "renameByName": columns, "excludeByName": {"Time": True},
        "indexByName": {name: i for i, name in enumerate(columns)},
    }}
    options = {"showHeader": True, "cellHeight": "sm"}
    return panel("table", title, about, [ask(expr, now="table")], (width, height), options,
                 {"align": "left"}, overrides, [order], **defaults)


def column(name, **properties):
    """What differs for one column of a table."""
    return {"matcher": {"id": "byName", "options": name},
            "properties": [{"id": key.replace("_", "."), "value": value} for key, value in properties.items()]}


def to_cluster(value):
    """A link to the dashboard of one cluster."""
    url = f"/d/quorate-cluster?var-cluster={value}&var-datasource=${{datasource}}&${{__url_time_range}}"
    return [{"title": "Open the cluster dashboard", "url": url, "targetBlank": False}]


def query_variable(name, label, expr, **more):
    """A choice among the values of a label."""
    return {"type": "query", "name": name, "label": label, "datasource": SOURCE, "refresh": 2, "sort": 1,
            "query": {"query": expr, "refId": "variable"}, "definition": expr, "multi": False, "includeAll": False} | more


def annotation(name, colour, expr, title):
    """Marks in all graphs while a query has an answer."""
    return {"name": name, "enable": True, "iconColor": colour, "datasource": SOURCE, "expr": expr, "step": "10s",
            "titleFormat": title, "useValueForTime": False}


def dashboard(uid, title, about, panels, variables=(), annotations=()):
    """The whole; panels stand beside each other as long as there is room."""
    x = y = height = 0
    for number, one in enumerate(panels, 1):
        at = one["gridPos"]
        if x + at["w"] > 24:
            x, y, height = 0, y + height, 0
        at["x"], at["y"], one["id"] = x, y, number
        x, height = x + at["w"], max(height, at["h"])
    source = {"type": "datasource", "name": "datasource", "label": "Prometheus", "query": "prometheus", "refresh": 1}
    return {
        "uid": uid, "title": title, "description": about, "tags": ["quorate"], "schemaVersion": 41, "version": 1,
        "editable": True, "graphTooltip": 1, "refresh": "10s", "time": {"from": "now-1h", "to": "now"}, "timezone": "browser",
        "links": [{"type": "dashboards", "title": "quorate", "tags": ["quorate"], "icon": "external link", "tooltip": "",
                   "url": "", "asDropdown": False, "targetBlank": False, "includeVars": True, "keepTime": True}],
        "templating": {"list": [source, *variables]}, "annotations": {"list": list(annotations)}, "panels": panels,
    }
