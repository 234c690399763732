complete -o default -C 'holdfast complete --' holdfast
