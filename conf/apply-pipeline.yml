# A GitHub Actions workflow that plans the files in fleet/ on a pull request and applies them on merge.
# Copy it to .github/workflows/. docs/apply.md#pipelines describes its two tokens.
# The runner needs `tyr` on its PATH, and access to the admin port of a node.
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
      # Generated keys stay out of the log. Add a step that moves them to your secret store.
      - run: tyr apply --conf fleet --source fleet --yes --values-to "$RUNNER_TEMP/new-keys"
        env:
          TYR_ADMIN_TOKEN: ${{ secrets.TYR_APPLY_TOKEN }}
          # One line for each `env.` reference in the files.
          OPENAI_API_KEY: ${{ secrets.OPENAI_API_KEY }}
