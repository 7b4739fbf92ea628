"""Small files of labels, as other programs write them."""

# Every table says this in its program's way: a nose in frames 2 and 4, and a tail in frame 2.
QUERIES = [[2, 80.75, 60.5], [2, 40.5, 30.5], [4, 82.5, 61.5]]
NAMES = ("nose", "tail", "nose")
TRACKS = ("track1", "track2", "track1")
DEEPLABCUT = "scorer,me,me,me,me\nbodyparts,nose,nose,tail,tail\ncoords,x,y,x,y\n"
TABLES = {
    "DeepLabCut": (
        "scorer,,,me,me,me,me\nbodyparts,,,nose,nose,tail,tail\ncoords,,,x,y,x,y\n"
        "labeled-data,clip,img002.png,80.25,60,40,30\nlabeled-data,clip,img004.png,82,61,,\n",
        NAMES,
    ),
    "DeepLabCut with paths of Windows": (
        DEEPLABCUT + "labeled-data\\clip\\img2.png,80.25,60,40,30\nlabeled-data\\clip\\img4.png,82,61,,\n",
        NAMES,
    ),
    "DeepLabCut from a video": (DEEPLABCUT + "2,80.25,60,40,30\n4,82,61,nan,nan\n", NAMES),
    "DeepLabCut with two animals": (
        "scorer,me,me,me,me,me,me\nindividuals,a,a,b,b,single,single\nbodyparts,nose,nose,nose,nose,lever,lever\n"
        "coords,x,y,x,y,x,y\nlabeled-data/clip/img2.png,80.25,60,,,40,30\nlabeled-data/clip/img4.png,,,82,61,,\n",
        ("a_nose", "lever", "b_nose"),
    ),
    "SLEAP": (
        "track,frame_idx,instance.score,nose.x,nose.y,nose.score,tail.x,tail.y,tail.score\n"
        "m,2,,80.25,60,,40,30,\nm,3,0.9,1,1,0.9,2,2,0.9\nm,4,,82,61,,,,\n",
        NAMES,
    ),
    "SLEAP by point": ("frame_idx,node,x,y,track\n2,nose,80.25,60,\n2,tail,40,30,\n4,nose,82,61,\n", NAMES),
    "napari": (
        "index,axis-0,axis-1,axis-2,label\n0,2.0,60,80.25,nose\n1,2,30,40,tail\n2,3.9999,61,82,nose\n",
        NAMES,
    ),
    "napari with a result of ours": (
        "index,axis-0,axis-1,axis-2,name,found_y,found_x,confidence,keyframe\n0,2,60,80.25,nose,60,80.25,1,True\n"
        "1,2,30,40,tail,30,40,1,True\n2,3,9,9,nose,9,9,0.9,False\n3,4,61,82,nose,7,7,0.1,False\n",
        NAMES,
    ),
    "Fiji": (" ,Area,Mean,X,Y,Slice\n1,0,9,80.25,60,3\n2,316,9,40.5,30.5,3\n3,0,9,82,61,5\n", None),
    "Fiji with a hyperstack": ("X,Y,Ch,Slice,Frame\n80.25,60,2,1,3\n40,30,2,1,3\n82,61,2,1,5\n", None),
    "Fiji with frames alone": (" ,X,Y,Frame\n1,80.25,60,3\n2,40,30,3\n3,82,61,5\n", None),
    "Fiji's Manual Tracking": (
        " ,Track n°,Slice n°,X,Y,Distance\n1,1,3,80.25,60,-1\n2,2,3,40,30,-1\n3,1,5,82,61,2\n",
        TRACKS,
    ),
    "Tracker": (
        "#multi:\n,nose,,,tail,,\nt,frame,pixelx,pixely,frame,pixelx,pixely\n"
        "6.6E-2,2,8.075E1,60.5,2,40.5,30.5\n0.13,4,82.5,61.5,,,\n",
        NAMES,
    ),
}
TRACKMATE = (
    "LABEL,TRACK_ID,POSITION_X,POSITION_Y,FRAME\nLabel,Track ID,X,Y,Frame\nLabel,Track ID,X,Y,Frame\n"
    ",,({unit}),({unit}),\nID1,0,22,16,4\nID2,0,20,15,2\nID3,,5,5,0\nID4,1,10,7.5,3\n"
)


def tracker_project(keyframes):
    def mass(name, marks, listed):
        rows = "".join(
            f'<property name="[{t}]"><object><property name="x">{x}</property>'
            f'<property name="y">{y}</property></object></property>'
            for t, x, y in marks
        )
        return (
            f'<object class="osp.PointMass"><property name="name">{name}</property>'
            f'<property name="framedata">{rows}</property>'
            f'<property name="keyFrames">{listed}</property></object>'
        )

    nose = mass("nose", [QUERIES[0], [3, 1, 1], QUERIES[2]], keyframes)
    size = '<property name="width">160.0</property><property name="height">120.0</property>'
    tracks = f'<property name="tracks">{nose}{mass("tail", QUERIES[1:2], "")}</property>'
    return f'<?xml version="1.0" encoding="UTF-8"?><object class="osp.TrackerPanel">{size}{tracks}</object>'
