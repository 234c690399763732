complete -c holdfast -a '(COMP_LINE=(commandline -cp | string collect) holdfast complete)'
