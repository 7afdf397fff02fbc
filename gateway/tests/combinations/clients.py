"""One client for each request type. Each stops reading where an SDK does."""

import json
from dataclasses import dataclass

import aiohttp
import token_issuer
import websockets
from fleet import ADMIN

CHAT = "/v1/chat/completions"
MAX_TOKENS = 100


@dataclass
class Call:
    row_name: str
    request_id: str
    person: str
    question: str
    names_user: bool
    key_name: str
    key_value: str
    # What the client has seen.
    has_left: bool = False
    status: int | None = None
    returned_id: str | None = None
    raw: str = ""
    text: str = ""

    @property
    def prompt(self):
        return f"{self.question} of {self.row_name} from {private_address(self.row_name)} today"

    @property
    def expected_text(self):
        return f"{self.question} of {self.row_name} for {self.person}"

    @property
    def headers(self):
        user = (
            {"x-tyr-user": f"{self.person}-{self.row_name}"} if self.names_user else {}
        )
        return {
            "authorization": f"Bearer {self.key_value}",
            "x-request-id": self.request_id,
            "x-tenant": self.person,
            "x-tyr-session": self.row_name,
            **user,
        }

    def body(self, **fields):
        messages = [{"role": "user", "content": self.prompt}]
        return {
            "model": self.row_name,
            "max_tokens": MAX_TOKENS,
            "messages": messages,
            **fields,
        }

    async def check_head(self, response):
        self.status = response.status
        self.returned_id = response.headers.get("x-request-id")
        if response.status != 200:
            raise Refused(await response.text())

    async def read_document(self, request):
        async with request as response:
            await self.check_head(response)
            document = await response.text()
        self.raw += document
        return json.loads(document)

    async def read_stream(self, request):
        async with request as response:
            await self.check_head(response)
            async for line in response.content:
                if line.startswith(b"data:") and self.read_event(
                    line[5:].decode().strip()
                ):
                    return
        self.status = None
        raise Refused("the stream has no closing event")

    def read_event(self, data):
        """Returns true for the closing event."""
        self.raw += data
        if data == "[DONE]":
            return True
        match json.loads(data):
            case {"error": dict()} as error:
                self.status = error.get("status")
                raise Refused
            case (
                {"choices": [{"delta": {"content": str(text)}}]}
                | {"delta": {"text": text}}
                | {"type": "response.output_text.delta", "delta": text}
            ):
                self.text += text
            case {"type": "message_stop" | "response.completed"} | {
                "event_type": "interaction.completed"
            }:
                return True
        return False


class Refused(Exception):
    pass


def key_value(row_name):
    if "workload_token" in row_name:
        return token_issuer.token(row_name)
    return f"sk-tyr-{row_name}"


def private_address(row_name):
    """Prompts, responses and tool results all contain it."""
    return f"{row_name}@clinic.example.com"


async def unary(http, node, call, **fields):
    request = http.post(node.url + CHAT, json=call.body(**fields), headers=call.headers)
    call.text = (await call.read_document(request))["choices"][0]["message"]["content"]


async def stream(http, node, call, path=CHAT):
    await call.read_stream(
        http.post(node.url + path, json=call.body(stream=True), headers=call.headers)
    )


async def translated(http, node, call):
    await stream(http, node, call, "/v1/messages")


async def interaction(http, node, call):
    body = {
        "model": call.row_name,
        "input": call.prompt,
        "generation_config": {"max_output_tokens": MAX_TOKENS},
        "stream": True,
    }
    url = node.url + "/v1beta/interactions"
    await call.read_stream(http.post(url, json=body, headers=call.headers))


async def batch(http, node, call):
    async def send(method, path, **options):
        return await call.read_document(
            http.request(method, node.url + path, headers=call.headers, **options)
        )

    line = {"custom_id": "a", "method": "POST", "url": CHAT, "body": call.body()}
    form = aiohttp.FormData({"purpose": "batch"})
    form.add_field("file", json.dumps(line).encode(), filename="requests.jsonl")
    file = await send("POST", "/v1/files", data=form)
    order = {"input_file_id": file["id"], "endpoint": CHAT, "completion_window": "24h"}
    created = await send("POST", "/v1/batches", json=order)
    ended = await send("GET", f"/v1/batches/{created['id']}")
    result = await send("GET", f"/v1/files/{ended['output_file_id']}/content")
    call.text = result["response"]["body"]["choices"][0]["message"]["content"]


async def websocket(http, node, call):
    message = {
        "model": call.row_name,
        "input": call.prompt,
        "max_output_tokens": MAX_TOKENS,
        "store": False,
    }
    url = node.url.replace("http", "ws") + "/v1/responses"
    async with websockets.connect(
        url, additional_headers=call.headers, proxy=None, open_timeout=60
    ) as socket:
        call.status = 200
        call.returned_id = socket.response.headers.get("x-request-id")
        try:
            await socket.send(json.dumps({"type": "response.create", **message}))
            while not call.read_event(await socket.recv()):
                pass
        finally:
            socket.transport.abort()


async def tool_loop(http, node, call):
    # Its two rounds cost as much as any other call.
    await unary(http, node, call, max_tokens=MAX_TOKENS // 2)


async def playground(http, node, call):
    # It passes on no header about a person.
    call.person = "nobody"
    body = {"model": call.row_name, "message": call.prompt, "max_tokens": MAX_TOKENS}
    headers = {"authorization": f"Bearer {ADMIN}", "x-request-id": call.request_id}
    url = f"{node.admin_url}/api/virtual-keys/{call.key_name}/chat"
    await call.read_stream(http.post(url, json=body, headers=headers))


REQUEST_TYPES = {
    "unary": unary,
    "stream": stream,
    "translated": translated,
    "interaction": interaction,
    "batch": batch,
    "WebSocket": websocket,
    "tool loop": tool_loop,
    "playground": playground,
}
