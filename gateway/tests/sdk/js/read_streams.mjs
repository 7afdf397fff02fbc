// Reads streams with an official SDK, and prints the text and the error of each. translation/test_faults.py runs it.

import Anthropic from "@anthropic-ai/sdk";
import { GoogleGenAI } from "@google/genai";
import OpenAI from "openai";

const [client, url, apiKey, cases] = process.argv.slice(2);
const openai = new OpenAI({ baseURL: `${url}/v1`, apiKey, maxRetries: 0 });
const anthropic = new Anthropic({ baseURL: url, apiKey, maxRetries: 0 });
const google = new GoogleGenAI({ apiKey, httpOptions: { baseUrl: `${url}/genai` } });
const user = (content) => [{ role: "user", content }];

/** For each client: how it opens a stream, and the text of an event. */
const CLIENTS = {
  chat: [
    (model, text) => openai.chat.completions.create({ model, messages: user(text), stream: true }),
    (event) => event.choices[0]?.delta.content,
  ],
  responses: [
    (model, input) => openai.responses.create({ model, input, stream: true }),
    (event) => event.type === "response.output_text.delta" && event.delta,
  ],
  messages: [
    (model, text) => anthropic.messages.create({ model, max_tokens: 900, messages: user(text), stream: true }),
    (event) => event.delta?.text,
  ],
  generate: [(model, contents) => google.models.generateContentStream({ model, contents }), (event) => event.text],
};

const [open, textOf] = CLIENTS[client];
const results = [];
for (const { model, text } of JSON.parse(cases)) {
  const result = { text: "", error: null };
  try {
    for await (const event of await open(model, text)) result.text += textOf(event) || "";
  } catch (error) {
    result.error = String(error);
  }
  results.push(result);
}
console.log(JSON.stringify(results));
