"""Checks the Slack mock with Slack's own client, and quorate's messages with its block validators.

Usage: check_slack_mock.py URL APP_TOKEN BOT_TOKEN CHANNEL < messages.json. Exits once it has acknowledged a click.
"""

import json
import sys
import threading

from slack_sdk import WebClient
from slack_sdk.errors import SlackApiError
from slack_sdk.models.blocks import Block
from slack_sdk.socket_mode import SocketModeClient
from slack_sdk.socket_mode.response import SocketModeResponse

url, app_token, bot_token, channel = sys.argv[1:]
web = WebClient(token=bot_token, base_url=url + "/")
assert web.auth_test()["team_id"]

for message in json.load(sys.stdin):
    blocks = Block.parse_all(message["blocks"])
    for block in blocks:
        # This validates the block and its elements, and raises an error if a limit is exceeded.
        block.to_dict()
    posted = web.chat_postMessage(channel=channel, text=message["text"], blocks=blocks)
    web.chat_update(channel=posted["channel"], ts=posted["ts"], text="updated", blocks=blocks)

try:
    WebClient(token="xoxb-other", base_url=url + "/").auth_test()
except SlackApiError as error:
    assert error.response["error"] == "invalid_auth"
else:
    sys.exit("the mock accepts any token")

clicked = threading.Event()


def acknowledge(client, request):
    client.send_socket_mode_response(SocketModeResponse(envelope_id=request.envelope_id))
    if request.type == "interactive" and request.payload["actions"][0]["action_id"] == "approve":
        clicked.set()


socket = SocketModeClient(app_token=app_token, web_client=web)
socket.socket_mode_request_listeners.append(acknowledge)
socket.connect()
assert clicked.wait(60), "no click arrived"
socket.close()
