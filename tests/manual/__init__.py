"""Tools of the manual: the generated reference, the links, the book and the examples that run."""
