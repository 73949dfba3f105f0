"""An HTTP proxy that answers as the chat services do by their documentation: chat_services.py PORT FILE.

What a service would show is written to FILE. It connects to nobody.
"""

import html
import json
import sys
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from urllib.parse import urlsplit


def card_text(event):
    (attachment,) = event["attachments"]
    assert event["type"] == "message" and attachment["contentType"] == "application/vnd.microsoft.card.adaptive"
    return "\n".join(run["text"] for block in attachment["content"]["body"] for run in block["inlines"])


def answer(url, body):
    """Returns the status, the answer, and the text that is shown."""
    host = url.hostname.split(".")[-2]
    if "moved" in url.path:
        return 301, "", ""
    if "login" in url.path:
        return 200, "<html>", ""
    if host == "ntfy":
        return (200, '{"id":"1"}', body.decode()) if len(body) <= 4096 else (413, "", "")
    event = json.loads(body)
    if host == "slack":
        assert "<" not in event["text"]
        return 200, "ok", html.unescape(event["text"])
    if host == "mattermost":
        return 200, "ok", event["text"]
    if host == "discord":
        assert len(event["content"]) <= 2000 and event["allowed_mentions"] == {"parse": []}
        return (200, '{"id":"1"}', event["content"]) if "wait=true" in url.query else (204, "", "")
    if host in ("azure", "powerplatform"):
        return 202, "", card_text(event)
    if host == "gotify":
        return 200, '{"id":1}', event["message"]
    return (413, "", "") if host == "small" and len(body) > 4096 else (200, "", body.decode())


class Proxy(BaseHTTPRequestHandler):
    def do_POST(self):
        status, text, shown = answer(urlsplit(self.path), self.rfile.read(int(self.headers["Content-Length"])))
        Path(sys.argv[2]).write_text(shown)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(text.encode())


server = HTTPServer(("127.0.0.1", int(sys.argv[1])), Proxy)
print("ready", flush=True)
server.serve_forever()
