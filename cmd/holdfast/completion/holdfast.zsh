#compdef holdfast
_holdfast() {
  compadd -- ${(f)"$(COMP_LINE="${words[1,CURRENT]}" holdfast complete)"} || _files
}
# zsh runs a file of its fpath as the function, but a user may also source this one.
if [[ ${funcstack[1]} == _holdfast ]]; then
  _holdfast
else
  compdef _holdfast holdfast
fi
