# Runs the stages that ./run lists, and prints a summary.

# A missing prerequisite fails its stage, unless lib/testing/prerequisites.ts lists it as optional.
export CI=true

# Enough to keep two cores busy. More starve the tests of real processes.
DEFAULT_JOBS=3

stages=()
declare -A commands tier_of is_concurrent

# Sets the tier of the stages that follow.
tier() { current_tier=$1; }

stage() {
  stages+=("$1")
  tier_of[$1]=$current_tier
  commands[$1]=$(printf '%s\n' "${@:2}")
}

concurrent_stage() {
  stage "$@"
  is_concurrent[$1]=true
}

stages_of() { for name in "${stages[@]}"; do [[ ${tier_of[$name]} != "$1" ]] || echo "$name"; done; }

usage() {
  echo "Usage: .ci/run [--nightly] [--list] [STAGE...]"
  echo "Runs the gate, or only the named stages. --nightly adds the nightly stages to the gate."
  echo "Up to \$CI_JOBS stages run at a time (default: $DEFAULT_JOBS, or 1 for named stages)."
  echo "--list prints the stages as a JSON array instead, without install: a fresh clone runs that anyway."
  for tier in gate nightly hunt; do echo "$tier:" $(stages_of $tier) | fold -s -w 100; done
}

# Runs each line of $1, even after one has failed.
run_commands() {
  local lines line started status=0
  mapfile -t lines <<<"$1"
  for line in "${lines[@]}"; do
    started=$SECONDS
    echo "\$ $line"
    bash -o pipefail -c "$line" || { echo "FAILED  $line" && status=1; }
    echo "$((SECONDS - started)) s for: $line"
  done
  return $status
}
export -f run_commands

minutes_since() { awk "BEGIN { printf \"%.1f\", ($SECONDS - $1) / 60 }"; }

# Prints the failed tests from a stage's log, or else the last lines that look like errors.
errors_in() {
  sed -n '/failing tests:/,$p' "$1" | grep -av '^ *at ' | grep -a . | sed -n 1,25p | grep -a . ||
    grep -aE '^\s*(✖|✘|not ok|FOUND|FAILED|error)|Error:|[1-9][0-9]* failed' "$1" | tail -n 12
}

# The limit is meant to end a stage that hangs, so it leaves room for a slow machine.
run_stage() {
  local name=$1 limit=240m started=$SECONDS result=ok
  if [[ ${tier_of[$name]} == gate ]]; then limit=45m; fi
  echo "=== $name"
  # `timeout` has a process group of its own, so an interruption must be passed on to it.
  timeout --verbose --kill-after 30s $limit \
    bash -o pipefail -c 'run_commands "$1" 2>&1 | tee "$2"' - "${commands[$name]}" "$logs/$name.log" &
  if ! wait $!; then
    result=FAILED
    errors_in "$logs/$name.log" | cut -c1-300 | sed "s/^/$name: /" >>"$logs/errors" || true
  fi
  printf '%-6s  %4s min  %s\n' $result "$(minutes_since $started)" "$name" | tee -a "$logs/results"
}

stop_jobs() { kill $(jobs -p) 2>/dev/null || true; }

# Runs a stage in the background, and prints its output in one piece when it ends or is interrupted.
start_stage() {
  echo "started $1"
  (
    exec 3>&1 >"$logs/$1.out" 2>&1
    trap "stop_jobs; flock '$logs' cat '$logs/$1.out' >&3" EXIT
    run_stage "$1"
  ) &
}

# Runs the named stages, and up to $1 of the concurrent ones at a time.
run_stages() {
  local max_jobs=$1 name tier=
  for name in "${@:2}"; do
    # A later tier would take the CPU time from the gate, whose stages have a shorter limit.
    [[ ${tier_of[$name]} == "$tier" ]] || wait
    tier=${tier_of[$name]}
    if [[ $max_jobs -eq 1 || -z ${is_concurrent[$name]:-} ]]; then
      wait
      run_stage "$name"
    else
      while [[ $(jobs -pr | wc -l) -ge $max_jobs ]]; do wait -n || true; done
      start_stage "$name"
    fi
  done
  wait
}

main() {
  local tier=gate selected=() lists=false max_jobs=1 passed
  for argument in "$@"; do
    case $argument in
      --nightly) tier=nightly ;;
      --list) lists=true ;;
      --help | -h) usage && exit 0 ;;
      *)
        if [[ -z $argument || -z ${commands[$argument]:-} ]]; then
          { echo "unknown stage \"$argument\"" && usage; } >&2
          exit 64
        fi
        selected+=("$argument")
        ;;
    esac
  done
  if [[ ${#selected[@]} -eq 0 ]]; then
    max_jobs=$DEFAULT_JOBS
    selected=($(stages_of gate))
    if [[ $tier == nightly ]]; then selected+=($(stages_of nightly)); fi
  fi
  if $lists; then
    echo "[$(printf '"%s"\n' "${selected[@]}" | grep -vx '"install"' | paste -sd,)]"
    exit 0
  fi
  [[ -d node_modules || ${selected[0]} == install ]] || selected=(install "${selected[@]}")

  logs=$(mktemp -d)
  export CI_SKIP_LOG=$logs/skipped
  touch "$logs"/{errors,results,skipped}
  trap 'stop_jobs; wait; rm -rf "$logs"' EXIT

  run_stages "${CI_JOBS:-$max_jobs}" "${selected[@]}"

  echo
  cat "$logs/results"
  echo "Skipped: $(sort -u "$logs/skipped" | grep . || echo nothing)"
  cat "$logs/errors"
  passed=$(grep -c ^ok "$logs/results" || true)
  echo "${#selected[@]} stages: $(minutes_since 0) min"
  echo "stages: $passed passed, $((${#selected[@]} - passed)) failed"
  [[ $passed -eq ${#selected[@]} ]]
}
