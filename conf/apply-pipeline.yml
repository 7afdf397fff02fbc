# A GitHub Actions workflow that plans the files in fleet/ on a pull request and applies them on merge.
# Copy it to .github/workflows/. docs/apply.md#pipelines describes its two tokens.
# The runner needs `tyr` and `openssl` on its PATH, and access to the admin port of a node.
#
# Tyr shows a generated key only once, so the job encrypts new keys for you. Create a pair of files, keep
# private.pem to yourself, and put the text of recipient.pem into the variable TYR_KEYS_RECIPIENT:
#   openssl req -x509 -newkey rsa:4096 -subj /CN=tyr -keyout private.pem -out recipient.pem
# To read new keys, copy the block from the job's summary to new-keys.pem before GitHub deletes the run:
#   openssl cms -decrypt -inform PEM -in new-keys.pem -inkey private.pem
name: tyr
on:
  pull_request:
    paths: ["fleet/**"]
  push:
    branches: [main]
    paths: ["fleet/**"]
permissions:
  contents: read
env:
  TYR_ADMIN_URL: ${{ vars.TYR_ADMIN_URL }}

jobs:
  plan:
    if: github.event_name == 'pull_request'
    runs-on: self-hosted
    steps:
      - uses: actions/checkout@v5
      # Status 2 is a valid plan with changes. An invalid file fails the job, and the summary names its line.
      # The replay shows which of the last day's requests the change would refuse.
      - run: tyr plan --conf fleet --source fleet --skip-references --replay 1d --format markdown >> "$GITHUB_STEP_SUMMARY" || test $? = 2
        env:
          TYR_ADMIN_TOKEN: ${{ secrets.TYR_PLAN_TOKEN }}

  apply:
    if: github.event_name == 'push'
    runs-on: self-hosted
    # Limit this environment to the branch main, so that pull requests cannot read its secrets.
    environment: production
    concurrency: tyr-apply
    steps:
      - uses: actions/checkout@v5
      # This comes first, so that no key is generated that could not be handed over.
      - name: Check the recipient of new keys
        run: |
          printf '%s\n' "$TYR_KEYS_RECIPIENT" > "$RUNNER_TEMP/recipient.pem"
          echo test | openssl cms -encrypt -aes256 -out /dev/null "$RUNNER_TEMP/recipient.pem" || {
            echo "::error::Set the variable TYR_KEYS_RECIPIENT to a certificate, as the top of this workflow describes."
            exit 1
          }
        env:
          TYR_KEYS_RECIPIENT: ${{ vars.TYR_KEYS_RECIPIENT }}
      - run: tyr apply --conf fleet --source fleet --yes --values-to "$RUNNER_TEMP/new-keys"
        env:
          TYR_ADMIN_TOKEN: ${{ secrets.TYR_APPLY_TOKEN }}
          # One line for each `env.` reference in the files.
          OPENAI_API_KEY: ${{ secrets.OPENAI_API_KEY }}
      # An apply that fails or is cancelled while it waits for the nodes has already stored its keys.
      # The log gets the encrypted block too, in case the summary cannot be uploaded.
      - name: Hand over new keys, encrypted
        if: always()
        run: |
          test -s "$RUNNER_TEMP/new-keys" || exit 0
          block=$(openssl cms -encrypt -aes256 -binary -outform PEM -in "$RUNNER_TEMP/new-keys" "$RUNNER_TEMP/recipient.pem")
          rm "$RUNNER_TEMP/new-keys"
          printf '%s\n' '### New keys, encrypted' '```' "$block" '```' | tee -a "$GITHUB_STEP_SUMMARY"
