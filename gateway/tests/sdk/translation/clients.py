"""The same tool loop with each client, as its documentation shows it."""

import asyncio
import json
import subprocess
import threading
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

PROMPT = (
    "[[session=%s]] How is the weather?"
    ' [[weather {"city": "Oslo", "days": 2}]] [[weather {"city": "Łódź \\"X\\"", "days": 3}]]'
)
SYSTEM = "Answer briefly."
SCHEMA = {
    "type": "object",
    "properties": {"city": {"type": "string"}, "days": {"type": "integer"}},
    "required": ["city", "days"],
    "additionalProperties": False,
}


@dataclass
class Session:
    """One conversation, and what the client saw of it."""

    name: str
    url: str
    key: str
    model: str
    stream: bool
    # What the tool was called with, the last text, and the tokens of each response.
    called: list[tuple[str, int]] = field(default_factory=list)
    text: str = ""
    usage: list[tuple[int, int]] = field(default_factory=list)

    @property
    def prompt(self) -> str:
        return PROMPT % self.name

    def weather(self, city: str, days: int) -> str:
        """Tells the weather.

        Args:
            city: The name of the city.
            days: How many days from now.
        """
        self.called.append((city, days))
        return f"rain in {city}"

    def effort(self) -> dict[str, Any]:
        """OpenAI's models refuse tools in chat completions while they reason."""
        return {"reasoning_effort": "none"} if self.model.startswith("gpt") else {}


# Some clients keep connections, which belong to one loop.
LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, name="clients", daemon=True).start()


def wait(work: Coroutine[Any, Any, Any]) -> Any:
    return asyncio.run_coroutine_threadsafe(work, LOOP).result(60)


def openai_chat(session: Session) -> None:
    import openai

    client = openai.OpenAI(
        base_url=f"{session.url}/v1", api_key=session.key, max_retries=0
    )
    function = {
        "name": "weather",
        "description": "Tells the weather.",
        "parameters": SCHEMA,
    }
    messages: list[Any] = [
        {"role": "system", "content": SYSTEM},
        {"role": "user", "content": session.prompt},
    ]
    asked: Any = {
        "model": session.model,
        "messages": messages,
        "tools": [{"type": "function", "function": function}],
        **session.effort(),
    }
    while True:
        if session.stream:
            with client.chat.completions.stream(
                **asked, stream_options={"include_usage": True}
            ) as stream:
                for _ in stream:
                    pass
                answer: Any = stream.get_final_completion()
        else:
            answer = client.chat.completions.create(**asked)
        session.usage.append(
            (answer.usage.prompt_tokens, answer.usage.completion_tokens)
        )
        message = answer.choices[0].message
        messages.append(message)
        if answer.choices[0].finish_reason != "tool_calls":
            session.text = message.content
            return
        for call in message.tool_calls:
            result = session.weather(**json.loads(call.function.arguments))
            messages.append(
                {"role": "tool", "tool_call_id": call.id, "content": result}
            )


def openai_responses(session: Session) -> None:
    import openai

    client = openai.OpenAI(
        base_url=f"{session.url}/v1", api_key=session.key, max_retries=0
    )
    items: list[Any] = [{"role": "user", "content": session.prompt}]
    tool = {"type": "function", "name": "weather", "parameters": SCHEMA, "strict": True}
    asked: Any = {
        "model": session.model,
        "instructions": SYSTEM,
        "input": items,
        "tools": [tool],
        "store": False,
        "include": ["reasoning.encrypted_content"],
        "reasoning": {"effort": "low", "summary": "auto"},
    }
    while True:
        if session.stream:
            with client.responses.stream(**asked) as stream:
                for _ in stream:
                    pass
                answer: Any = stream.get_final_response()
        else:
            answer = client.responses.create(**asked)
        session.usage.append((answer.usage.input_tokens, answer.usage.output_tokens))
        calls = [item for item in answer.output if item.type == "function_call"]
        if not calls:
            session.text = answer.output_text
            return
        items += answer.output
        for call in calls:
            result = session.weather(**json.loads(call.arguments))
            items.append(
                {
                    "type": "function_call_output",
                    "call_id": call.call_id,
                    "output": result,
                }
            )


def anthropic_messages(session: Session) -> None:
    import anthropic

    client = anthropic.Anthropic(
        base_url=session.url, api_key=session.key, max_retries=0
    )
    messages: list[Any] = [{"role": "user", "content": session.prompt}]
    asked: Any = {
        "model": session.model,
        "max_tokens": 4_000,
        "system": SYSTEM,
        "messages": messages,
        "tools": [{"name": "weather", "input_schema": SCHEMA}],
        "thinking": {"type": "adaptive", "display": "summarized"},
    }
    while True:
        if session.stream:
            with client.messages.stream(**asked) as stream:
                answer = stream.get_final_message()
        else:
            answer = client.messages.create(**asked)
        used = answer.usage
        cached = (used.cache_read_input_tokens or 0) + (
            used.cache_creation_input_tokens or 0
        )
        session.usage.append((used.input_tokens + cached, used.output_tokens))
        messages.append({"role": "assistant", "content": answer.content})
        if answer.stop_reason != "tool_use":
            session.text = "".join(
                block.text for block in answer.content if block.type == "text"
            )
            return
        calls = [block for block in answer.content if block.type == "tool_use"]
        results = [
            {
                "type": "tool_result",
                "tool_use_id": call.id,
                "content": session.weather(**call.input),
            }
            for call in calls
        ]
        messages.append({"role": "user", "content": results})


def google_genai(session: Session) -> None:
    from google import genai
    from google.genai import types

    options = types.HttpOptions(base_url=f"{session.url}/genai")
    client = genai.Client(api_key=session.key, http_options=options)
    config = types.GenerateContentConfig(
        system_instruction=SYSTEM,
        tools=[session.weather],
        automatic_function_calling=types.AutomaticFunctionCallingConfig(disable=True),
        thinking_config=types.ThinkingConfig(include_thoughts=True),
    )
    contents: list[Any] = [types.UserContent(session.prompt)]
    while True:
        asked: Any = {"model": session.model, "contents": contents, "config": config}
        if session.stream:
            chunks = list(client.models.generate_content_stream(**asked))
        else:
            chunks = [client.models.generate_content(**asked)]
        parts = [
            part for chunk in chunks for part in chunk.candidates[0].content.parts or []
        ]
        used = chunks[-1].usage_metadata
        output = (used.candidates_token_count or 0) + (used.thoughts_token_count or 0)
        session.usage.append((used.prompt_token_count, output))
        contents.append(types.ModelContent(parts))
        calls = [part.function_call for part in parts if part.function_call]
        if not calls:
            session.text = "".join(
                part.text or "" for part in parts if not part.thought
            )
            return
        answers = []
        for call in calls:
            response = types.FunctionResponse(
                id=call.id,
                name=call.name,
                response={"result": session.weather(**call.args)},
            )
            answers.append(types.Part(function_response=response))
        contents.append(types.UserContent(answers))


def litellm(session: Session) -> None:
    import litellm as library

    messages: list[Any] = [
        {"role": "system", "content": SYSTEM},
        {"role": "user", "content": session.prompt},
    ]
    function = {
        "name": "weather",
        "description": "Tells the weather.",
        "parameters": SCHEMA,
    }
    while True:
        answer: Any = library.completion(
            model=f"litellm_proxy/{session.model}",
            api_base=f"{session.url}/v1",
            api_key=session.key,
            messages=messages,
            tools=[{"type": "function", "function": function}],
            max_retries=0,
            stream=session.stream,
            **({"stream_options": {"include_usage": True}} if session.stream else {}),
            **session.effort(),
        )
        if session.stream:
            answer = library.stream_chunk_builder(list(answer), messages=messages)
        session.usage.append(
            (answer.usage.prompt_tokens, answer.usage.completion_tokens)
        )
        message = answer.choices[0].message
        messages.append(message)
        if not message.tool_calls:
            session.text = message.content
            return
        for call in message.tool_calls:
            result = session.weather(**json.loads(call.function.arguments))
            messages.append(
                {"role": "tool", "tool_call_id": call.id, "content": result}
            )


def langchain(session: Session, model: Any) -> None:
    from langchain_core.messages import HumanMessage, SystemMessage
    from langchain_core.tools import tool

    weather = tool(session.weather)
    bound = model.bind_tools([weather])
    messages: list[Any] = [SystemMessage(SYSTEM), HumanMessage(session.prompt)]
    while True:
        if session.stream:
            chunks = list(bound.stream(messages))
            answer = chunks[0]
            for chunk in chunks[1:]:
                answer += chunk
        else:
            answer = bound.invoke(messages)
        used = answer.usage_metadata
        session.usage.append((used["input_tokens"], used["output_tokens"]))
        messages.append(answer)
        if not answer.tool_calls:
            session.text = answer.text
            return
        messages += [weather.invoke(call) for call in answer.tool_calls]


def langchain_openai(session: Session) -> None:
    from langchain_openai import ChatOpenAI

    settings: Any = {
        "base_url": f"{session.url}/v1",
        "api_key": session.key,
        "max_retries": 0,
    }
    langchain(
        session,
        ChatOpenAI(
            model=session.model, stream_usage=True, **settings, **session.effort()
        ),
    )


def langchain_anthropic(session: Session) -> None:
    from langchain_anthropic import ChatAnthropic

    settings: Any = {"base_url": session.url, "api_key": session.key, "max_retries": 0}
    langchain(session, ChatAnthropic(model=session.model, max_tokens=4_000, **settings))


def pydantic_ai(session: Session, model: Any) -> None:
    from pydantic_ai import Agent

    agent = Agent(model, instructions=SYSTEM, tools=[session.weather], retries=0)

    async def read(context: Any, events: Any) -> None:
        async for _ in events:
            pass

    handler = {"event_stream_handler": read} if session.stream else {}
    result: Any = wait(agent.run(session.prompt, **handler))
    session.text = result.output
    answers = [
        message for message in result.all_messages() if message.kind == "response"
    ]
    session.usage = [
        (one.usage.input_tokens, one.usage.output_tokens) for one in answers
    ]


def pydantic_openai(session: Session) -> None:
    from pydantic_ai.models.openai import OpenAIResponsesModel
    from pydantic_ai.providers.openai import OpenAIProvider

    provider = OpenAIProvider(base_url=f"{session.url}/v1", api_key=session.key)
    pydantic_ai(session, OpenAIResponsesModel(session.model, provider=provider))


def pydantic_google(session: Session) -> None:
    import httpx2
    from pydantic_ai.models.google import GoogleModel
    from pydantic_ai.providers.google import GoogleProvider

    # The default of five seconds to connect is too short at the low priority of these tests.
    limits = httpx2.Limits(max_keepalive_connections=0)
    client = httpx2.AsyncClient(timeout=120, limits=limits)
    provider = GoogleProvider(
        base_url=f"{session.url}/genai", api_key=session.key, http_client=client
    )
    pydantic_ai(session, GoogleModel(session.model, provider=provider))


def openai_agents(session: Session) -> None:
    import agents
    import openai

    agents.set_tracing_disabled(True)
    client = openai.AsyncOpenAI(
        base_url=f"{session.url}/v1", api_key=session.key, max_retries=0
    )
    agent = agents.Agent(
        name="forecaster",
        instructions=SYSTEM,
        tools=[agents.function_tool(session.weather)],
        model=agents.OpenAIResponsesModel(session.model, client),
    )

    async def run() -> Any:
        if not session.stream:
            return await agents.Runner.run(agent, session.prompt)
        result = agents.Runner.run_streamed(agent, session.prompt)
        async for _ in result.stream_events():
            pass
        return result

    result = wait(run())
    session.text = result.final_output
    used = [response.usage for response in result.raw_responses]
    session.usage = [(one.input_tokens, one.output_tokens) for one in used]


class Vercel:
    """Vercel's `ai` package, which plays the conversations in one process of Node.js."""

    def __init__(self, client: str) -> None:
        self.client = client
        self.process: subprocess.Popen[str] | None = None
        self.is_free = threading.Lock()

    def __call__(self, session: Session) -> None:
        asked = {**vars(session), "client": self.client, "schema": SCHEMA}
        asked |= {"system": SYSTEM, "prompt": session.prompt}
        with self.is_free:
            said = self.play(json.dumps(asked))
        assert "error" not in said, said["error"]
        session.called = [(city, days) for city, days in said["called"]]
        session.text = said["text"]
        session.usage = [(prompt, answer) for prompt, answer in said["usage"]]

    def play(self, asked: str) -> dict[str, Any]:
        """Sends a conversation to the process, and waits until it has been played."""
        if self.process is None:
            script = Path(__file__).parents[1] / "js" / "vercel.mjs"
            self.process = subprocess.Popen(
                ["node", script],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        assert self.process.stdin and self.process.stdout
        print(asked, file=self.process.stdin, flush=True)
        said: dict[str, Any] = json.loads(self.process.stdout.readline())
        return said

    def end(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.communicate()
            self.process = None


VERCEL = {name: Vercel(name) for name in ("vercel-openai", "vercel-anthropic")}
CLIENTS: dict[str, Callable[[Session], None]] = {
    "openai-chat": openai_chat,
    "openai-responses": openai_responses,
    "anthropic": anthropic_messages,
    "google-genai": google_genai,
    "litellm": litellm,
    "langchain-openai": langchain_openai,
    "langchain-anthropic": langchain_anthropic,
    "pydantic-openai": pydantic_openai,
    "pydantic-google": pydantic_google,
    "openai-agents": openai_agents,
    **VERCEL,
}
