# The network alone, as in an exported graph. Its run fits only the calibration.
layers: {}
settings:
  patches: {enabled: false}
  turning: {enabled: false}
borrowed: {}
