
# Completes the key that follows a verb on keys. The cluster is that of the variables or the settings file.
_oarlock_with_keys() {
    local key
    if [[ $COMP_CWORD -ne 2 || $2 == -* || ! $3 =~ ^(get|put|delete|del|ls|watch|history|cas|add)$ ]]; then
        _oarlock "$@"
        return
    fi
    COMPREPLY=()
    while IFS= read -r key; do
        COMPREPLY+=("$(printf %q "$key")")
    done < <("$1" ls --keys-only --limit 100 --timeout 1s --output text -- "$2" 2>/dev/null)
}
complete -F _oarlock_with_keys -o bashdefault -o default oarlock
