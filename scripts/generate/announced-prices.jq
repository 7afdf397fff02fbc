# Adds to LiteLLM's list what vendors have announced and the list lacks. The source is Pydantic's
# genai-prices 0.4.2 (MIT licence). Remove a rule when it no longer changes the list.

# Adds models with the prices and limits of those whose names match `$names`.
def same_price($names; $old; $new):
  with_entries(select(.key | test($names))
    | .key |= sub($old; $new)
    | .value |= del(.deprecation_date, .successor_model)) + .;

# Schedules twice the prices of tokens in one `$tier`, or in all if it is empty, for models whose input
# still costs `$input` there.
def doubles($names; $tier; $input; $from):
  def doubled: with_entries(select(.key | test("^(input|output|cache)_.*(cost.*token|token_cost)") and endswith($tier)) | .value *= 2);
  with_entries(if (.key | test($names)) and .value["input_cost_per_token" + $tier] == $input
    then .value |= (.scheduled_pricing //= [doubled + {effective_at: $from}]) else . end);

# Gives a retired model the prices of tokens of its successor, which now serves its requests.
def redirected($name):
  def is_rate: .key | test("^(input|output|cache)_.*cost|^scheduled_pricing$");
  (.[.[$name].successor_model] | with_entries(select(is_rate))) as $rates
  | .[$name] |= with_entries(select(is_rate | not)) + $rates;

# Replaces a price of input, if it is still `$old`.
def corrected($names; $old; $new):
  with_entries(if (.key | test($names)) and .value.input_cost_per_token == $old
    then .value.input_cost_per_token = $new else . end);

same_price("^(vertex_ai/|((global|us)[.]|bedrock_mantle/)?anthropic[.])?claude-(opus|sonnet)-5-5$"; "5-5$"; "5-6")
| doubles("^(gemini/|vertex_ai/)?gemini-(3[.][678]-flash|flash-latest)$"; ""; 7.5e-7; "2027-01-01T00:00:00Z")
| doubles("^(gemini/|vertex_ai/)?gemini-3[.]8-flash(-lite)?-tts$"; ""; 5e-7; "2027-01-01T00:00:00Z")
| doubles("^gemini/gemini-robotics-er-2(-streaming)?-preview$"; ""; 1e-6; "2027-01-01T00:00:00Z")
| doubles("^gpt-6[.]2-sol$"; "_ultrafast"; 6e-6; "2027-03-01T08:00:00Z")
| doubles("^gpt-6[.]2-astra$"; "_ultrafast"; 2.4e-5; "2027-03-01T08:00:00Z")
| redirected("gemini/gemini-2.5-pro")
| redirected("gemini/gemini-2.5-flash")
# The list has the prices of Azure's Data Zones for Global deployments.
| corrected("^azure/text-embedding-3-large$"; 1.43e-7; 1.3e-7)
| corrected("^azure/text-embedding-3-small$"; 2.2e-8; 2e-8)
| corrected("^azure/(ada|text-embedding-ada-002)$"; 1.1e-7; 1e-7)
# Perplexity has ended its chat completions, as its migration guide says.
| map_values(if .litellm_provider? == "perplexity" and .mode == "chat" then .deprecation_date //= "2026-09-27" else . end)
