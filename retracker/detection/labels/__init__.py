"""From the labels of several sources to the labelled frames that a detector learns from."""
